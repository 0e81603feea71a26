//! Tests of the taints of nodes that send heartbeats but do not do all their work.

use kontiki_heartbeat::Impairment::{SilentRuntime, UnreportedPods};

use super::timeline::Timeline;

#[test]
fn unreported_pods_prolong_the_taint_but_do_not_cause_it() {
    assert_eq!(Timeline::new("").impair(&[UnreportedPods]).outcome(), "");
    let mut rebooted = Timeline::new("");
    rebooted.power_off(&[0]).pass(3).heal(0).impair(&[UnreportedPods]).pass(40);
    assert_eq!(rebooted.impair(&[]).outcome(), "tainted 2, healthy 46");
}

#[test]
fn a_fault_evicts_nothing_and_lasts_until_heartbeats_show_its_end() {
    let impaired = || {
        let mut timeline = Timeline::new("");
        timeline.impair(&[SilentRuntime]).pass(10);
        timeline
    };
    assert_eq!(impaired().outcome(), "silent-runtime 1");
    assert_eq!(impaired().impair(&[]).outcome(), "silent-runtime 1, healthy 11");
    assert_eq!(impaired().elect().impair(&[SilentRuntime]).outcome(), "silent-runtime 1");
    assert_eq!(impaired().elect().outcome(), "silent-runtime 1, healthy 13");
    let stopped = impaired().stop_agents(&[0]).impair(&[]).pass(8).heal(0).outcome();
    assert_eq!(stopped, "silent-runtime 1, healthy 21");
}
