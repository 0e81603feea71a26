//! How long nodes have had their taints, as this process saw it.
//!
//! Pods tolerate a taint for `tolerationSeconds`. When a taint is first seen its age is taken from
//! `timeAdded`, or is zero without it. From then on the monotonic clock counts, so that a step of
//! the time of day evicts no pod early or late. Every server watches taints, so a change of the
//! leader does not reset their ages; a restart does if `timeAdded` is not set.

use std::{collections::BTreeMap, time::Duration};

use k8s_openapi::api::core::v1::{Node, Taint};
use kontiki_api::time::elapsed;
use tokio::time::Instant;

use super::Moment;

/// Taints by node name.
#[derive(Default)]
pub struct Taints {
    seen: BTreeMap<String, Vec<SeenTaint>>,
}

#[derive(Clone)]
struct SeenTaint {
    taint: Taint,
    /// When it was first seen.
    at: Instant,
    /// Its age at that time.
    age: Duration,
}

impl Taints {
    /// How long a node has had a taint, as far as that is known.
    pub fn age(&self, node: &str, taint: &Taint, now: Instant) -> Option<Duration> {
        let seen = self.find(node, taint)?;
        Some(seen.age + now.saturating_duration_since(seen.at))
    }

    pub fn nodes_with_effect<'a>(&'a self, effect: &'a str) -> impl Iterator<Item = &'a str> {
        let nodes = self
            .seen
            .iter()
            .filter(move |(_, all)| all.iter().any(|seen| seen.taint.effect == effect));
        nodes.map(|(name, _)| name.as_str())
    }

    fn find(&self, node: &str, taint: &Taint) -> Option<&SeenTaint> {
        self.seen.get(node)?.iter().find(|seen| seen.taint == *taint)
    }

    pub(super) fn observe(&mut self, node: &str, taints: &[Taint], now: Moment) {
        let seen = |taint: &Taint| {
            self.find(node, taint).cloned().unwrap_or_else(|| {
                let added = taint.time_added.as_ref().map(|time| time.0);
                let age = added.map(|added| elapsed(added, now.time)).unwrap_or_default();
                SeenTaint { taint: taint.clone(), at: now.instant, age }
            })
        };
        let seen: Vec<SeenTaint> = taints.iter().map(seen).collect();
        if seen.is_empty() {
            self.seen.remove(node);
        } else {
            self.seen.insert(node.to_owned(), seen);
        }
    }

    pub(super) fn forget(&mut self, node: &str) {
        self.seen.remove(node);
    }
}

pub(super) fn from_node(node: &Node) -> &[Taint] {
    node.spec.as_ref().and_then(|spec| spec.taints.as_deref()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

    use super::*;
    use crate::testing;

    fn taint(key: &str) -> Taint {
        Taint { key: key.to_owned(), ..Taint::default() }
    }

    fn after(seconds: u64) -> Moment {
        testing::moment(testing::now() + Duration::from_secs(seconds))
    }

    #[test]
    fn age_counts_from_when_the_taint_was_seen() {
        let (a, b) = (taint("a"), taint("b"));
        let mut taints = Taints::default();
        let age = |taints: &Taints, taint: &Taint, seconds| {
            taints.age("n", taint, after(seconds).instant).map(|age| age.as_secs())
        };
        taints.observe("n", std::slice::from_ref(&a), after(1));
        taints.observe("n", &[b.clone(), a.clone()], after(2));
        assert_eq!((age(&taints, &a, 5), age(&taints, &b, 5)), (Some(4), Some(3)));
        taints.observe("n", std::slice::from_ref(&b), after(3));
        assert_eq!((age(&taints, &a, 5), age(&taints, &b, 5)), (None, Some(3)));
        taints.observe("n", std::slice::from_ref(&a), after(4));
        assert_eq!(age(&taints, &a, 5), Some(1));
        taints.forget("n");
        assert_eq!(age(&taints, &a, 5), None);
    }

    #[test]
    fn clock_step_does_not_change_the_age() {
        let timed = Taint { time_added: Some(Time(testing::now())), ..taint("a") };
        for hours in [-3, 0, 3] {
            let mut taints = Taints::default();
            taints.observe("n", std::slice::from_ref(&timed), after(7));
            let stepped = Moment {
                time: after(9).time + jiff::SignedDuration::from_hours(hours),
                instant: after(9).instant,
            };
            taints.observe("n", std::slice::from_ref(&timed), stepped);
            let age = taints.age("n", &timed, stepped.instant);
            assert_eq!(age, Some(Duration::from_secs(9)), "a step of {hours} hours");
        }
    }
}
