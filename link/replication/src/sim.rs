//! A seeded simulation of one volume: two nodes with DRBD, their pods, the store and its leaders.
//!
//! The decisions are the product's. DRBD is a model, made from the source of Linux 6.12.
//! `KONTIKI_REPLICATION_SEEDS=1000000` runs more seeds.

mod drbd;
mod faults;
mod history;
mod kernel;
mod machines;
mod nodes;
mod processes;
mod world;

use self::{
    faults::Fault,
    world::{Violation, World},
};
use crate::{Disk, Record, Request, Side, Standby};

/// A simulated time in tenths of a second.
type Ticks = u32;

const SECOND: Ticks = 10;

/// A rule that is broken on purpose, to show that the simulation notices.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    ConfirmsOnOneSide,
    ConnectsAfterBoot,
    ConnectsAfterRead,
    JoinsAfterRestore,
    ObservesBeforeRead,
    OpensAfterRead,
    PassesDiskErrors,
    TakesOverWhileConnected,
    ThawsLivingPod,
    TrustsOlderDisk,
    TrustsRestoredRecord,
    WritesAnyVersion,
}

fn seeds(default: u64) -> std::ops::Range<u64> {
    let chosen = std::env::var("KONTIKI_REPLICATION_SEEDS");
    0..chosen.map_or(default, |text| text.parse().unwrap())
}

/// Runs with faults, ends them, and waits until the volume has healed. A run that fails is repeated
/// with a trace. Returns the writer at the end.
fn assert_survives(seed: u64, choose: impl Fn(&mut World) -> Vec<Fault>) -> Side {
    let run = |is_traced: bool| -> Result<Side, Violation> {
        let mut world = World::new(seed, None);
        world.is_traced = is_traced;
        let kinds = choose(&mut world);
        world.run_with_faults(&kinds)?;
        world.heal()?;
        Ok(world.store.record.writer)
    };
    run(false).unwrap_or_else(|_| panic!("seed {seed}: {:?}", run(true)))
}

#[test]
fn no_acknowledged_write_is_lost_and_the_volume_heals_after_random_faults() {
    let writers =
        Vec::from_iter(seeds(2_000).map(|seed| assert_survives(seed, World::choose_faults)));
    assert!(writers.contains(&Side::First) && writers.contains(&Side::Second));
}

/// Returns the broken rules, each with the kinds of faults that bring it to light.
fn bugs() -> Vec<(Bug, Vec<Fault>)> {
    use Fault::{AgentPaused, FullDisk, HandlerKilled, Link, PowerCut, Reset, Restore};
    use Side::{First, Second};
    let takeover = Fault::Asked(Request::Takeover);
    vec![
        (Bug::ConfirmsOnOneSide, vec![Link, PowerCut(Second), AgentPaused(First)]),
        (Bug::ConnectsAfterBoot, vec![PowerCut(Second)]),
        (Bug::ConnectsAfterRead, vec![Link, PowerCut(Second), AgentPaused(First)]),
        (Bug::JoinsAfterRestore, vec![Link, takeover, Fault::NewStandby, Restore]),
        (Bug::ObservesBeforeRead, vec![Link, Reset(First), AgentPaused(First)]),
        (Bug::OpensAfterRead, vec![Link, HandlerKilled(First)]),
        (Bug::PassesDiskErrors, vec![FullDisk(Second)]),
        (Bug::TakesOverWhileConnected, vec![Link, AgentPaused(Second), takeover]),
        (Bug::ThawsLivingPod, vec![Link, takeover]),
        (Bug::TrustsOlderDisk, vec![Fault::Snapshot(First), Fault::SetBack(First), Link]),
        (Bug::TrustsOlderDisk, vec![Fault::SetBack(First), Fault::SetBack(Second), takeover]),
        (Bug::TrustsRestoredRecord, vec![Link, Restore]),
        (Bug::WritesAnyVersion, vec![Link, takeover]),
    ]
}

#[test]
fn each_broken_rule_leaves_a_usable_copy_without_an_acknowledged_write() {
    for (bug, kinds) in bugs() {
        let fails = |seed: u64| World::new(seed, Some(bug)).run_with_faults(&kinds).is_err();
        assert!((0..5_000).any(fails), "{bug:?} was not noticed");
    }
}

#[test]
fn faults_that_expose_broken_rules_do_no_harm_to_the_real_ones() {
    for (_, kinds) in bugs() {
        for seed in seeds(300) {
            assert_survives(seed, |_| kinds.clone());
        }
    }
}

#[test]
fn requests_can_be_withdrawn_at_any_moment() {
    let asked = [Request::Handover, Request::Takeover].map(Fault::Asked);
    let others = [Fault::Withdrawn, Fault::PodEnds(Side::First), Fault::Link];
    for seed in seeds(300) {
        assert_survives(seed, |_| [&asked[..], &others].concat());
    }
}

/// Injects one lasting fault at each moment of a second. Asserts the longest pause between two
/// acknowledged writes, and where the pod runs afterwards.
fn assert_recovery(fault: Fault, pause_max: Ticks, writer: Side) {
    for seed in 0..u64::from(SECOND) {
        let mut world = World::new(seed, None);
        world.run_calmly(5 * SECOND + seed as Ticks).unwrap();
        world.inject(fault, Ticks::MAX);
        world.run_calmly(60 * SECOND).unwrap();
        let pause = world.history.longest_pause(world.now);
        assert!(pause <= pause_max, "{fault:?}, seed {seed}: writes paused for {pause} ticks");
        assert_eq!(world.store.record.writer, writer, "{fault:?}, seed {seed}");
        let starts = if writer == Side::First { 1 } else { 2 };
        assert_eq!(world.pod_starts, starts, "{fault:?}, seed {seed}");
    }
}

#[test]
fn pod_writes_on_the_other_node_within_30_seconds_after_its_own_is_lost() {
    for fault in [
        Fault::PowerCut,
        Fault::Pause,
        Fault::Isolation,
        Fault::NoServers,
        Fault::Disk,
        Fault::FullDisk,
    ] {
        assert_recovery(fault(Side::First), 30 * SECOND, Side::Second);
    }
}

#[test]
fn writer_whose_disk_fails_for_good_gives_the_volume_away_despite_a_second_fault() {
    use Side::First;
    let cases: [&[(Fault, Ticks)]; 5] = [
        &[(Fault::Restore, 0)],
        &[(Fault::Reset(First), 0)],
        &[(Fault::Link, 6 * SECOND), (Fault::AgentPaused(First), 10 * SECOND)],
        &[(Fault::PowerCutOfBoth, SECOND)],
        &[(Fault::PodEnds(First), Ticks::MAX), (Fault::Asked(Request::Handover), 0)],
    ];
    for failure in [Fault::Disk(First), Fault::FullDisk(First)] {
        for faults in cases {
            let mut world = World::new(0, None);
            world.run_calmly(5 * SECOND).unwrap();
            world.inject(failure, Ticks::MAX);
            faults.iter().for_each(|(fault, lasts)| world.inject(*fault, *lasts));
            world.run_calmly(40 * SECOND).unwrap();
            assert!(world.history.current_pause(world.now) < SECOND, "{failure:?}, {faults:?}");
        }
    }
}

#[test]
fn writer_whose_metadata_is_new_gives_the_volume_away() {
    let mut world = World::new(0, None);
    world.run_calmly(5 * SECOND).unwrap();
    world.inject(Fault::PowerCutOfBoth, SECOND);
    let kernel = &mut world.node(Side::First).kernel;
    kernel.image.is_inconsistent = true;
    kernel.attach();
    assert_eq!(kernel.disk, Disk::Behind);
    let step = crate::next_step(&world.store.record, Side::First, &world.observe(Side::First));
    assert_eq!(step.unwrap().write.unwrap().request, Some(Request::Takeover));
}

#[test]
fn copy_that_boots_from_an_older_disk_gets_the_newer_data() {
    for side in [Side::First, Side::Second] {
        for other_is_off_for in [0, 60 * SECOND] {
            let mut world = World::new(0, None);
            world.run_calmly(5 * SECOND).unwrap();
            world.inject(Fault::Snapshot(side), 0);
            world.run_calmly(5 * SECOND).unwrap();
            world.inject(Fault::SetBack(side), SECOND);
            if other_is_off_for > 0 {
                world.inject(Fault::PowerCut(side.other()), other_is_off_for);
            }
            world.heal().unwrap();
            let Record { writer, standby, .. } = world.store.record;
            assert_eq!((writer, standby), (side.other(), Standby::Ready), "{side:?}");
        }
    }
}

#[test]
fn pod_pauses_for_at_most_10_seconds_when_the_other_copy_is_lost() {
    let of_standby = [Fault::PowerCut, Fault::Pause, Fault::Isolation, Fault::Disk];
    for fault in of_standby.map(|fault| fault(Side::Second)).into_iter().chain([Fault::Link]) {
        assert_recovery(fault, 10 * SECOND, Side::First);
    }
}

#[test]
fn either_copy_goes_on_alone_after_both_have_lost_power() {
    for (survivor, lost) in [(Side::First, Side::Second), (Side::Second, Side::First)] {
        let mut world = World::new(0, None);
        world.run_calmly(5 * SECOND).unwrap();
        world.inject(Fault::PowerCut(survivor), 20 * SECOND);
        world.inject(Fault::PowerCut(lost), Ticks::MAX);
        world.run_calmly(50 * SECOND).unwrap();
        assert_eq!(world.store.record.writer, survivor);
        assert!(world.history.current_pause(world.now) < SECOND, "{survivor:?}");
    }
}

#[test]
fn new_standby_becomes_ready_without_a_restart_of_the_pod_and_can_take_over() {
    assert_recovery(Fault::NewStandby, 2 * SECOND, Side::First);
    let mut world = World::new(0, None);
    for fault in [Fault::NewStandby, Fault::PowerCut(Side::First)] {
        world.run_calmly(20 * SECOND).unwrap();
        world.inject(fault, Ticks::MAX);
    }
    world.run_calmly(30 * SECOND).unwrap();
    assert_eq!(world.store.record.writer, Side::Second);
    assert!(world.history.current_pause(world.now) < SECOND);
}

#[test]
fn connected_copies_need_no_server_and_outlast_a_restore() {
    for fault in [Fault::StoreDown, Fault::NoServers(Side::Second), Fault::Restore] {
        assert_recovery(fault, SECOND, Side::First);
    }
}

#[test]
fn lasting_loss_of_the_standby_causes_few_writes_and_lets_the_writer_reboot() {
    let of_standby = [Fault::PowerCut, Fault::Isolation, Fault::Disk];
    for fault in of_standby.map(|fault| fault(Side::Second)).into_iter().chain([Fault::Link]) {
        let mut world = World::new(0, None);
        world.run_calmly(5 * SECOND).unwrap();
        world.inject(fault, Ticks::MAX);
        world.run_calmly(600 * SECOND).unwrap();
        assert!(world.store.version() < 10, "{fault:?}: {} writes", world.store.version());
        world.inject(Fault::PowerCut(Side::First), 5 * SECOND);
        world.run_calmly(30 * SECOND).unwrap();
        assert!(world.history.current_pause(world.now) < SECOND, "{fault:?}");
    }
}

#[test]
fn idle_volume_is_handed_over_and_then_left_in_peace() {
    let mut world = World::new(0, None);
    world.run_calmly(5 * SECOND).unwrap();
    world.inject(Fault::PodEnds(Side::First), Ticks::MAX);
    world.inject(Fault::Asked(Request::Handover), 0);
    world.run_calmly(8 * SECOND).unwrap();
    world.inject(Fault::PodEnds(Side::Second), Ticks::MAX);
    let settled = world.store.version();
    world.run_calmly(60 * SECOND).unwrap();
    let Record { writer, standby, .. } = world.store.record;
    assert!(writer == Side::Second && standby == Standby::Ready, "{standby:?}");
    assert_eq!(world.store.version(), settled);
}
