//! Checks that a partial fault spares the other nodes, and that the cluster heals by itself.

use super::{Invariant, Violation};
use crate::history::{Expect, History, Injected, Outage, Pod, Seconds};

pub(crate) const INVARIANT: Invariant = Invariant {
    name: "containment",
    description: "a partial fault fails requests for 15 s, costs other nodes no pod, heals in 60 s",
    observations: |history| history.expecting(&[Expect::Contained]).len(),
    check,
};

const FAILURES_MAX: Seconds = 15.0;
const RECOVERY_MAX: Seconds = 60.0;

fn check(history: &History) -> Vec<Violation> {
    let mut violations = Vec::new();
    for fault in &history.contained_steps() {
        violations.extend(failed_requests(history, fault));
        violations.extend(deleted_pods(history, fault));
        // A cluster that never recovers is reported by `liveness`.
        if let Some(time) = fault.recovery.filter(|time| *time > RECOVERY_MAX) {
            let message = format!("the recovery from {} took {time:.1} s", fault.fault);
            violations.push(Violation::new(fault.ended, message));
        }
    }
    violations
}

fn failed_requests(history: &History, fault: &Injected) -> Option<Violation> {
    if history.has_lost_quorum(fault) {
        return None;
    }
    let outage = Outage::new(history, fault);
    let message = if outage.requests == 0 {
        "no request was sent to another node".to_owned()
    } else if outage.failing_seconds > FAILURES_MAX {
        format!("requests to healthy nodes or the pool failed for {:.1} s", outage.failing_seconds)
    } else {
        return None;
    };
    Some(Violation::new(fault.began, message).with([outage]))
}

fn deleted_pods(history: &History, fault: &Injected) -> Vec<Violation> {
    // A pod that its kubelet evicts is not deleted, but ends.
    let is_active = |pod: &Pod| !pod.is_deleting && !pod.is_terminal;
    let has_to_stay = |pod: &&Pod| {
        let is_on_healthy_node = !pod.node.is_empty() && !fault.hosts.contains(&pod.node);
        is_on_healthy_node && is_active(pod) && !history.deleted_pods.contains(&pod.uid)
    };
    let mut violations = Vec::new();
    for lists in history.objects.windows(2).filter(|lists| fault.overlaps(lists[1].at, lists[1].at))
    {
        if lists[0].is_spreading() {
            continue;
        }
        let after = &lists[1];
        for Pod { name, uid, node, .. } in lists[0].pods.iter().filter(has_to_stay) {
            if !after.pods.iter().any(|pod| pod.uid == *uid && is_active(pod)) {
                let message = format!("pod {name} was deleted on {node}, which had no fault");
                violations.push(Violation::new(after.at, message));
            }
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        history::{
            Effect,
            text::{failures, outage, parse},
        },
        invariants::assert_finds,
    };

    fn contained() -> History {
        let mut history = outage(Expect::Contained, "web", [2.0, 7.0, 9.0]);
        history.probes.insert("Ingress of s2".into(), failures(1..=1));
        history
    }

    #[test]
    fn periods_of_failed_requests_add_up() {
        for (path, probes, effects, expected) in [
            ("NodePort of s2", failures(1..=16), vec![], ""),
            ("NodePort of s2", failures(1..=17), vec![], "for 16.0 s"),
            ("NodePort of s2", failures((1..=3).chain(50..=52)), vec![], ""),
            ("NodePort of s2", failures((1..=9).chain(50..=58)), vec![], "for 16.0 s"),
            ("NodePort of s2", failures(1..=50), vec![Effect::NoQuorum], ""),
            ("NodePort of s1", failures(1..=50), vec![], ""),
            ("Pool address", failures((1..=31).step_by(3)), vec![], "for 30.0 s"),
            ("Ingress of s2", vec![], vec![], "no request was sent"),
        ] {
            let mut history = contained();
            history.probes.insert(path.into(), probes);
            history.faults[0].effects = effects;
            assert_finds(&INVARIANT, &history, expected);
        }
    }

    #[test]
    fn only_the_suite_deletes_pods_of_healthy_nodes() {
        let mut history = contained();
        history.faults[0].hosts = vec!["s3".into()];
        assert_finds(&INVARIANT, &history, "deleted on s1");
        history.deleted_pods.insert("s1".into());
        assert_finds(&INVARIANT, &history, "");
    }

    #[test]
    fn a_pod_may_move_to_spread_replicas() {
        let mut history = contained();
        history.faults[0].hosts = vec!["s3".into()];
        history.objects.iter_mut().for_each(|objects| objects.pods[0].is_spreading = true);
        assert_finds(&INVARIANT, &history, "");
    }

    #[test]
    fn both_hosts_of_a_pair_are_faulty() {
        let mut history = contained();
        history.probes.insert("NodePort of w1".into(), failures(1..=50));
        history.faults.push(Injected { hosts: vec!["w1".into()], ..history.faults[0].clone() });
        assert_finds(&INVARIANT, &history, "");
    }

    #[test]
    fn faults_of_a_majority_excuse_nothing_while_writes_succeed() {
        let mut history = contained();
        history.probes.insert("NodePort of s2".into(), failures(1..=50));
        history.faults[0].effects = vec![Effect::NoQuorum];
        history.operations = parse(&["put a 7 -> 2"; 60].join("; ")).operations;
        assert_finds(&INVARIANT, &history, "for 49.0 s");
    }

    #[test]
    fn recovery_takes_a_minute_at_most() {
        for (recovery, expected) in [(60.0, ""), (61.0, "took 61.0 s")] {
            let mut history = contained();
            history.faults[0].recovery = Some(recovery);
            assert_finds(&INVARIANT, &history, expected);
        }
    }
}
