//! Generates and validates steps in which two faults overlap and have to be contained.

use std::time::Duration;

use anyhow::{Result, ensure};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};

use super::{Planned, Scenario};
use crate::{
    faults::{self, Fault, Scope},
    history::{Expect, Workloads},
};

/// The lengths of steps. The longest lets a node fall a minute behind.
const STEP_SECONDS: [u32; 6] = [8, 15, 25, 25, 40, 85];
/// The longest time between the beginnings of the two faults.
const OFFSET_SECONDS_MAX: u32 = 5;
/// A node with a lossy link stays in service, so requests suffer for as long as that fault lasts.
const LOSSY_SECONDS_MAX: u32 = 6;
/// The least time that a step takes in addition to its faults, so that a run is never too short.
const OVERHEAD_SECONDS: u32 = 12;

impl Scenario {
    /// Returns random pairs of faults for three servers with agents and a worker.
    pub(crate) fn pairs(seed: u64, duration: Duration) -> Scenario {
        let mut random = StdRng::seed_from_u64(seed);
        let candidates: Vec<&Fault> = faults::all().filter(|fault| fault.can_pair()).collect();
        let mut steps = Vec::new();
        let mut total_seconds = 0;
        while total_seconds < duration.as_secs() {
            let seconds = *STEP_SECONDS.choose(&mut random).expect("there are lengths");
            let offset = random.random_range(0..=OFFSET_SECONDS_MAX);
            let first = choose(&candidates, 0, seconds, &mut random);
            let second = choose(&candidates, offset, seconds - offset, &mut random);
            if validate(&first, &second).is_ok() {
                let length = first.seconds.max(offset + second.seconds);
                total_seconds += u64::from(length + OVERHEAD_SECONDS);
                steps.push(vec![first, second]);
            }
        }
        Scenario {
            description: "Pairs of faults generated from the seed.".to_owned(),
            workers: 1,
            server_agents: true,
            workloads: Workloads::Requests,
            load: 15,
            check_leaks: true,
            steps,
            ..Scenario::default()
        }
    }
}

fn choose(candidates: &[&Fault], after: u32, seconds: u32, random: &mut StdRng) -> Planned {
    let fault = candidates.choose(random).expect("there are faults");
    let targets = fault.targets.iter().chain(fault.partial_targets());
    let targets: Vec<_> = targets.copied().filter(|target| target.is_one_host()).collect();
    Planned {
        fault: fault.name.to_owned(),
        target: *targets.choose(random).expect("a fault of a pair can hit one host"),
        seconds: if fault.is_lossy() { seconds.min(LOSSY_SECONDS_MAX) } else { seconds },
        hosts: Vec::new(),
        after,
        expect: Some(Expect::Contained),
    }
}

/// Fails unless two faults can share a step with `expect: contained`.
pub(super) fn validate(first: &Planned, second: &Planned) -> Result<()> {
    let mut has_network_fault = false;
    for planned in [first, second] {
        let Planned { fault: name, target, hosts, .. } = planned;
        let fault = faults::find(name)?;
        ensure!(planned.is_partial(), "{name} needs `expect: contained`, as the other fault has");
        ensure!(
            fault.can_pair() && target.is_one_host(),
            "{name} of {target} needs a step of its own"
        );
        ensure!(hosts.is_empty(), "{name} names hosts in a pair; give only its target");
        ensure!(
            !fault.sets_disk_back() || first.target.is_worker() || second.target.is_worker(),
            "Raft cannot survive {name} while another voter fails; aim one fault at a worker"
        );
        has_network_fault |= fault.scope == Scope::Network;
    }
    // One fault could otherwise remove the process or the disk that the other is working on.
    ensure!(
        has_network_fault || first.target != second.target,
        "{} and {} both need their host; give them different targets",
        first.fault,
        second.fault
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_seed_determines_valid_pairs_of_all_faults() {
        let generate = |seed| Scenario::pairs(seed, Duration::from_secs(7200));
        let mut used = BTreeSet::new();
        for seed in 0..10 {
            let scenario = generate(seed);
            scenario.validate().unwrap();
            assert_eq!(scenario, generate(seed));
            used.extend(scenario.steps.into_iter().flatten().map(|planned| planned.fault));
        }
        assert_eq!(used.len(), faults::all().filter(|fault| fault.can_pair()).count());
    }

    #[test]
    fn pairs_that_cannot_be_injected_or_survived_are_refused() {
        let planned = |words: &str| -> Planned {
            let (fault, target) = words.split_once(' ').unwrap();
            let text = format!("{{fault: {fault}, target: {target}, expect: contained}}");
            serde_saphyr::from_str(&text).unwrap()
        };
        for (first, second, is_valid) in [
            ("disk-set-back leader", "kill follower", false),
            ("partition follower", "disk-set-back follower", false),
            ("disk-set-back leader", "kill worker", true),
            ("disk-set-back worker", "kill leader", true),
            ("disk-frozen leader", "power-off leader", false),
            ("disk-frozen leader", "partition leader", true),
            ("disk-frozen leader", "power-off follower", true),
            ("kill servers", "kill worker", false),
            ("bit-rot leader", "kill worker", false),
        ] {
            let outcome = validate(&planned(first), &planned(second));
            assert_eq!(outcome.is_ok(), is_valid, "{first}, {second}");
        }
    }
}
