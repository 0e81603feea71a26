//! The faults, one file each. A fault begins, lasts for its duration, and removes its cause.

mod injection;
pub(crate) mod processes;
mod target;

mod add_member;
mod api_port_cut;
mod bandwidth;
mod bit_rot;
mod bridge_partition;
mod busy_cores;
mod certificate_rotation;
mod certificates_expired;
mod client_partition;
mod clock_day;
mod clock_drift;
mod clock_jump;
mod clock_skew;
mod cni_data_loss;
mod compaction;
mod conntrack_full;
mod container_kill;
mod containerd_kill;
mod containerd_pause;
mod containerd_slow;
mod delay;
mod disk_failure;
mod disk_frozen;
mod disk_full;
mod disk_late;
mod disk_set_back;
mod failpoint;
mod fsync_error;
mod half_open;
mod kill;
mod link_down;
mod link_flap;
mod lost_responses;
mod machine_pause;
mod move_leader;
mod new_addresses;
mod nftables_flush;
mod no_open_files;
mod one_way_link;
mod one_way_partition;
mod out_of_memory;
mod overload;
mod packet_duplication;
mod packet_loss;
mod partition;
mod pause;
mod peer_port_cut;
mod power_off;
mod read_only_disk;
mod recover;
mod replace_member;
mod restart_loop;
mod restore;
mod rollback;
mod rolling_restart;
mod rollouts;
mod rules_refused;
mod slow_disk;
mod slow_link;
mod stream_starvation;
mod terminate;
mod truncated_log;
mod wait;

use anyhow::{Context, Result};

pub(crate) use self::{injection::Injection, target::Target};
use crate::history::{Effect, Injected};

/// The faults that seeds choose from. A change of this list or of its targets changes random runs.
pub(crate) const GENERAL: &[Fault] = &[
    add_member::FAULT,
    bandwidth::FAULT,
    bit_rot::FAULT,
    bridge_partition::FAULT,
    busy_cores::FAULT,
    certificate_rotation::FAULT,
    client_partition::FAULT,
    clock_drift::FAULT,
    clock_jump::FAULT,
    clock_skew::FAULT,
    cni_data_loss::FAULT,
    compaction::FAULT,
    conntrack_full::FAULT,
    container_kill::FAULT,
    containerd_kill::FAULT,
    containerd_pause::FAULT,
    containerd_slow::FAULT,
    delay::FAULT,
    disk_failure::FAULT,
    disk_full::FAULT,
    failpoint::FAULT,
    fsync_error::FAULT,
    half_open::FAULT,
    kill::FAULT,
    link_down::FAULT,
    link_flap::FAULT,
    lost_responses::FAULT,
    move_leader::FAULT,
    new_addresses::FAULT,
    nftables_flush::FAULT,
    one_way_partition::FAULT,
    out_of_memory::FAULT,
    overload::FAULT,
    packet_duplication::FAULT,
    packet_loss::FAULT,
    partition::FAULT,
    pause::FAULT,
    power_off::FAULT,
    read_only_disk::FAULT,
    recover::FAULT,
    replace_member::FAULT,
    restart_loop::FAULT,
    restore::FAULT,
    rollback::FAULT,
    rolling_restart::FAULT,
    rollouts::FAULT,
    rollouts::WITH_FAILING_SERVERS,
    rollouts::WITH_LAG,
    slow_disk::FAULT,
    slow_link::FAULT,
    stream_starvation::FAULT,
    terminate::FAULT,
    truncated_log::FAULT,
    wait::FAULT,
];

/// The faults that need `expect: contained`.
const PARTIAL: &[Fault] = &[
    api_port_cut::FAULT,
    certificates_expired::FAULT,
    certificates_expired::WITH_TOKEN,
    clock_day::FAULT,
    clock_day::BEHIND,
    disk_frozen::FAULT,
    disk_late::FAULT,
    disk_set_back::FAULT,
    machine_pause::FAULT,
    no_open_files::FAULT,
    one_way_link::FAULT,
    peer_port_cut::FAULT,
    rules_refused::FAULT,
];

/// The further targets that general faults have with `expect: contained`, where every host is a node
/// and has a disk.
const PARTIAL_TARGETS: &[(Fault, &[Target])] = &[
    (containerd_kill::FAULT, ONE_SERVER),
    (containerd_pause::FAULT, ONE_SERVER),
    (disk_full::FAULT, &[Target::Worker]),
    (nftables_flush::FAULT, ONE_SERVER),
    (power_off::FAULT, &[Target::Hosts]),
    (read_only_disk::FAULT, &[Target::Worker]),
];

const ONE_HOST: &[Target] = &[Target::Leader, Target::Follower, Target::Worker];
const ONE_SERVER: &[Target] = &[Target::Leader, Target::Follower];
const SERVERS: &[Target] = &[Target::Leader, Target::Follower, Target::Majority, Target::Servers];
const WORKERS: &[Target] = &[Target::Worker, Target::Workers];
const ANY_HOSTS: &[Target] = &[
    Target::Leader,
    Target::Follower,
    Target::Majority,
    Target::Servers,
    Target::Worker,
    Target::Workers,
];

/// A kind of fault.
pub(crate) struct Fault {
    pub(crate) name: &'static str,
    pub(crate) description: &'static str,
    pub(crate) scope: Scope,
    pub(crate) targets: &'static [Target],
    /// What it may cause on the worst of its targets.
    effects: &'static [Effect],
    pub(crate) inject: fn(&mut Injection<'_>) -> Result<()>,
}

/// What a fault needs exclusively, which decides which faults it can be combined with.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    /// Nothing: it only sends requests.
    Request,
    /// The rules of the bridge.
    Network,
    /// Its hosts.
    Host,
    /// A cluster without other faults.
    Cluster,
}

impl Fault {
    pub(crate) fn is_only_partial(&self) -> bool {
        PARTIAL.iter().any(|fault| fault.name == self.name)
    }

    /// Returns the targets that `expect: contained` adds.
    pub(crate) fn partial_targets(&self) -> &'static [Target] {
        let row = PARTIAL_TARGETS.iter().find(|(fault, _)| fault.name == self.name);
        row.map_or(&[], |(_, targets)| targets)
    }

    pub(crate) fn needs_failpoints(&self) -> bool {
        self.name == failpoint::FAULT.name
    }

    /// Returns whether workers need the preloaded library, which their containerd inherits.
    pub(crate) fn preloads_workers(&self) -> bool {
        self.name == rollouts::WITH_LAG.name
    }

    /// Returns whether the fault must run alone on the machine, because it either saturates all
    /// cores or is sensitive to timing.
    pub(crate) fn needs_whole_machine(&self) -> bool {
        self.name == busy_cores::FAULT.name || self.name.starts_with(rollouts::FAULT.name)
    }

    /// Returns whether the fault may appear in steps that are generated from a seed.
    pub(crate) fn is_random(&self) -> bool {
        !self.needs_whole_machine()
            && ![failpoint::FAULT.name, wait::FAULT.name].contains(&self.name)
    }

    /// Returns whether the fault can be one of two with `expect: contained`.
    pub(crate) fn can_pair(&self) -> bool {
        // The first also hits a server that is not its target, and the second adds a pod of its own.
        let unsuitable = [bridge_partition::FAULT.name, out_of_memory::FAULT.name];
        matches!(self.scope, Scope::Host | Scope::Network) && !unsuitable.contains(&self.name)
    }

    /// Returns whether the fault loses or delays some packets of a node whose heartbeats go on.
    pub(crate) fn is_lossy(&self) -> bool {
        let lossy = [
            bandwidth::FAULT,
            conntrack_full::FAULT,
            delay::FAULT,
            link_flap::FAULT,
            packet_loss::FAULT,
            slow_link::FAULT,
        ];
        lossy.iter().any(|fault| fault.name == self.name)
    }

    pub(crate) fn sets_disk_back(&self) -> bool {
        self.effects.contains(&Effect::MemberSetBack)
    }

    /// Returns the effects that the fault excuses. A fault on servers that are not nodes does not
    /// excuse effects on pods.
    pub(crate) fn effects_on(&self, target: Target, hits_node: bool) -> Vec<Effect> {
        let applies = |effect: &Effect| match effect {
            Effect::Exits | Effect::MemberSetBack => true,
            Effect::NoQuorum => !target.is_worker(),
            Effect::PodsReplaced | Effect::RequestsFail => {
                hits_node || self.scope == Scope::Cluster
            }
        };
        self.effects.iter().copied().filter(applies).collect()
    }
}

pub(crate) fn all() -> impl Iterator<Item = &'static Fault> {
    GENERAL.iter().chain(PARTIAL)
}

pub(crate) fn find(name: &str) -> Result<&'static Fault> {
    let found = all().find(|fault| fault.name == name);
    found.with_context(|| format!("there is no fault {name}; see `kontiki-chaos list`"))
}

/// The faults of a step excuse the loss of the quorum only if they hit a majority together.
pub(crate) fn combine_effects(step: &mut [Injected], servers: &[String]) {
    let is_hit = |server: &&String| {
        step.iter()
            .any(|fault| fault.effects.contains(&Effect::NoQuorum) && fault.hosts.contains(server))
    };
    if servers.iter().filter(is_hit).count() <= servers.len() / 2 {
        step.iter_mut()
            .for_each(|fault| fault.effects.retain(|effect| *effect != Effect::NoQuorum));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn effects_depend_on_the_hosts_that_a_step_hits() {
        let effects = |step: &[(Target, &str)]| {
            let record = |(target, host): &(Target, &str)| Injected {
                effects: kill::FAULT.effects_on(*target, target.is_worker()),
                hosts: vec![(*host).to_owned()],
                ..Injected::default()
            };
            let mut step: Vec<_> = step.iter().map(record).collect();
            combine_effects(&mut step, &["s1", "s2", "s3"].map(str::to_owned));
            step.remove(0).effects
        };
        let leader = (Target::Leader, "s1");
        assert_eq!(effects(&[leader, leader]), []);
        assert_eq!(effects(&[leader, (Target::Follower, "s2")]), [Effect::NoQuorum]);
        assert_eq!(
            effects(&[(Target::Worker, "w1"), leader]),
            [Effect::PodsReplaced, Effect::RequestsFail]
        );
    }
}
