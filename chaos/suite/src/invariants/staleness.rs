//! Checks that a node with outdated rules gets no traffic and no work.
//!
//! The node's own report is not trusted. Pods are steadily replaced, so its rules count as behind
//! for as long as requests to its NodePort keep failing.

use std::ops::Range;

use super::{Invariant, Violation};
use crate::history::{Expect, History, Injected, Seconds, failure_periods};

pub(crate) const INVARIANT: Invariant = Invariant {
    name: "staleness",
    description: "a node that is 60 s behind has no pool address and no new pod, and fails port 10256",
    observations: |history| {
        faulty_nodes(history).flat_map(|(fault, node)| stale_periods(history, fault, node)).count()
    },
    check,
};

const LAG_MAX: Seconds = 60.0;
/// The end of a fault is recorded a moment after the node can work again.
const END_MARGIN: Seconds = 1.0;
/// Refused rules have to make a node stale in this time, or the run has checked nothing.
const STALE_AFTER: Seconds = 80.0;
/// The faults during which no server may be able to tell a node that it is behind.
const WITHOUT_SERVERS: [&str; 3] = ["api-port-cut", "clock-jump", "partition"];

fn faulty_nodes(history: &History) -> impl Iterator<Item = (&Injected, &String)> {
    let faults = history.expecting(&[Expect::Contained]).into_iter();
    faults
        .filter(|fault| !history.has_lost_quorum(fault))
        .flat_map(|fault| fault.hosts.iter().map(move |node| (fault, node)))
}

/// Returns the periods of a fault in which a node was more than `LAG_MAX` behind.
fn stale_periods(history: &History, fault: &Injected, node: &str) -> Vec<Range<Seconds>> {
    let during = fault.began..fault.ended - END_MARGIN;
    let probes = history.probes.get(&format!("NodePort of {node}")).into_iter().flatten();
    failure_periods(probes.filter(|probe| during.contains(&probe.began)))
        .into_iter()
        .map(|period| period.start + LAG_MAX..period.end)
        .filter(|period| !period.is_empty())
        .collect()
}

fn check(history: &History) -> Vec<Violation> {
    let mut violations = Vec::new();
    for (fault, node) in faulty_nodes(history) {
        let periods = stale_periods(history, fault, node);
        let must_be_stale =
            fault.fault == "rules-refused" && fault.ended - fault.began >= STALE_AFTER;
        if must_be_stale && periods.is_empty() {
            let message = format!("{node} never fell {LAG_MAX} s behind, so nothing was checked");
            violations.push(Violation::new(fault.began, message));
        }
        let can_be_told = !history.faults.iter().any(|other| {
            WITHOUT_SERVERS.contains(&other.fault.as_str())
                && other.hosts.contains(node)
                && other.overlaps(fault.began, fault.ended)
        });
        for period in periods {
            let mut report = |at, problem: &str| {
                let message = format!("{node} was {LAG_MAX} s behind and {problem}");
                violations.push(Violation::new(at, message));
            };
            let samples = history.node_health.iter();
            let mut samples =
                samples.filter(|sample| sample.node == *node && period.contains(&sample.at));
            if let Some(sample) = samples.clone().find(|sample| sample.holds_address) {
                report(sample.at, "held an address of the pool");
            }
            if can_be_told && let Some(sample) = samples.find(|sample| sample.is_healthy) {
                report(sample.at, "passed the health check on port 10256");
            }
            if let Some((at, pod)) = first_new_pod(history, node, &period) {
                report(at, &format!("got the new pod {pod}"));
            }
        }
    }
    violations
}

/// Returns the first pod that was bound to a node in a period, and when that was seen.
fn first_new_pod<'a>(
    history: &'a History,
    node: &str,
    period: &Range<Seconds>,
) -> Option<(Seconds, &'a str)> {
    history.objects.windows(2).filter(|lists| period.contains(&lists[1].at)).find_map(|lists| {
        let was_bound =
            |uid: &str| lists[0].pods.iter().any(|pod| pod.uid == uid && pod.node == node);
        let pod = lists[1].pods.iter().find(|pod| pod.node == node && !was_bound(&pod.uid))?;
        Some((lists[1].at, pod.name.as_str()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        history::{
            NodeHealth, Pod,
            text::{failures, outage},
        },
        invariants::assert_finds,
    };

    /// Returns a history with a fault of 90 s, in which `s1` falls behind after 5 s.
    fn behind(fault: &str, until: u32) -> History {
        let mut history = outage(Expect::Contained, "web", [99.0; 3]);
        history.faults[0].fault = fault.into();
        history.faults[0].ended = 90.0;
        history.probes.insert("NodePort of s1".into(), failures(5..until));
        history
    }

    #[test]
    fn a_stale_node_attracts_no_traffic() {
        for (fault, until, at, is_healthy, holds_address, expected) in [
            ("rules-refused", 95, 70.0, false, false, ""),
            ("rules-refused", 95, 64.0, true, true, ""),
            ("rules-refused", 95, 91.0, true, true, ""),
            ("rules-refused", 95, 70.0, true, false, "port 10256"),
            ("rules-refused", 95, 70.0, false, true, "held an address"),
            ("rules-refused", 20, 70.0, true, true, "nothing was checked"),
            ("disk-full", 20, 70.0, true, true, ""),
            ("api-port-cut", 95, 70.0, true, false, ""),
            ("api-port-cut", 95, 70.0, true, true, "held an address"),
        ] {
            let mut history = behind(fault, until);
            history.node_health.push(NodeHealth {
                at,
                node: "s1".into(),
                is_healthy,
                holds_address,
            });
            assert_finds(&INVARIANT, &history, expected);
        }
    }

    #[test]
    fn a_stale_node_gets_no_new_pod() {
        for (node, bound, expected) in [("s1", 64.0, ""), ("s1", 66.0, "new pod"), ("s2", 66.0, "")]
        {
            let mut history = behind("rules-refused", 95);
            for objects in &mut history.objects {
                let node = if objects.at < bound { "" } else { node };
                objects.pods.push(Pod { uid: "new".into(), node: node.into(), ..Pod::default() });
            }
            assert_finds(&INVARIANT, &history, expected);
        }
    }
}
