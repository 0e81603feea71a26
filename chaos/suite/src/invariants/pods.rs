//! Faults of the control plane leave running pods alone.

use super::{Invariant, Violation};
use crate::history::{Effect, History, Objects, Seconds};

pub(crate) const INVARIANT: Invariant = Invariant {
    name: "pods",
    description: "while workers are healthy, nodes stay ready and no pod is restarted or replaced",
    observations: |history| periods(history).map(|pair| pair[0].nodes.len()).sum(),
    check,
};

/// Apps that no workload changes.
const STEADY: [&str; 3] = ["client", "journal", "web"];

/// The longest back-off of a kubelet that cannot write a pod's status.
const STATUS_RETRY_MAX: Seconds = 10.0;

/// Consecutive lists without a fault of a worker between them.
fn periods(history: &History) -> impl Iterator<Item = &[Objects]> {
    // A list may be answered long after it was requested, but before the next is requested.
    let periods = history.objects.windows(3).filter(|lists| lists[0].at >= history.began);
    periods.filter(|lists| !may_show_fault(history, lists[0].at, lists[2].at))
}

/// What happened to pods while the API was down is reported some time later.
fn may_show_fault(history: &History, from: Seconds, to: Seconds) -> bool {
    let earlier = from - STATUS_RETRY_MAX;
    let from = if history.allows(Effect::NoQuorum, earlier, from) { earlier } else { from };
    history.allows(Effect::PodsReplaced, from, to)
}

fn check(history: &History) -> Vec<Violation> {
    let mut violations = Vec::new();
    for lists in periods(history) {
        let (before, after) = (&lists[0], &lists[1]);
        for node in before.nodes.iter().filter(|node| node.is_ready) {
            if !after.nodes.iter().any(|now| now.name == node.name && now.is_ready) {
                violations
                    .push(Violation::new(after.at, format!("node {} is not ready", node.name)));
            }
        }
        if before.is_spreading() {
            continue;
        }
        for pod in STEADY.iter().flat_map(|app| before.ready(app)) {
            let what = match after.pods.iter().find(|now| now.uid == pod.uid) {
                None => "is gone",
                Some(now) if now.restarts > pod.restarts => "was restarted",
                Some(now) if !now.is_ready => "is not ready",
                Some(_) => continue,
            };
            violations.push(Violation::new(after.at, format!("pod {} {what}", pod.name)));
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        history::{Node, Pod, text::fault},
        invariants::assert_finds,
    };

    #[test]
    fn only_faults_of_workers_explain_disruptions() {
        let objects = |node_is_ready, uid: &str, restarts, is_ready| Objects {
            nodes: vec![Node { name: "w1".into(), is_ready: node_is_ready, ..Node::default() }],
            pods: vec![Pod {
                app: "web".into(),
                uid: uid.into(),
                restarts,
                is_ready,
                ..Pod::default()
            }],
            ..Objects::default()
        };
        for (after, effect, expected) in [
            (objects(true, "a", 0, true), Effect::NoQuorum, ""),
            (objects(false, "a", 0, true), Effect::NoQuorum, "node w1 is not ready"),
            (objects(true, "b", 0, true), Effect::NoQuorum, "is gone"),
            (objects(true, "a", 1, true), Effect::NoQuorum, "was restarted"),
            (objects(true, "a", 0, false), Effect::NoQuorum, "is not ready"),
            (objects(false, "b", 0, true), Effect::PodsReplaced, ""),
        ] {
            let objects = vec![objects(true, "a", 0, true), after.clone(), after];
            let faults = vec![fault(0.0, 1.0, &[effect])];
            assert_finds(&INVARIANT, &History { objects, faults, ..History::default() }, expected);
        }
    }

    #[test]
    fn a_restart_during_an_outage_may_be_reported_late() {
        let outage = [Effect::PodsReplaced, Effect::NoQuorum];
        for (effects, at, expected) in
            [(&outage[..], 6.0, true), (&outage[..], 12.0, false), (&outage[..1], 6.0, false)]
        {
            let history = History { faults: vec![fault(0.0, 1.0, effects)], ..History::default() };
            assert_eq!(may_show_fault(&history, at, at + 1.0), expected, "{effects:?} at {at}");
        }
    }
}
