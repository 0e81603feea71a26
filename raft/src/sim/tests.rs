//! Runs simulations: 200 seeds in every test run, others on request.
//!
//! Each runs in its own process, because tokio's randomness depends on the number of runtimes in a
//! process.

use std::{
    num::NonZero,
    ops::Range,
    process::{Command, Stdio},
    sync::atomic::{AtomicU64, Ordering},
};

use parking_lot::Mutex;

use super::{
    Mutation,
    run::{Plan, simulate},
};

/// The parameters of a child process, as `seed` or `seed mutation`.
const PLAN: &str = "KONTIKI_SIM_PLAN";
/// Seeds for `chosen_seeds`, as `from..to`.
const CHOSEN: &str = "KONTIKI_SIM_SEEDS";
/// A directory for the traces.
const TRACES: &str = "KONTIKI_SIM_TRACES";

/// The filter for the members' logs.
const LOG: &str = "KONTIKI_SIM_LOG";

/// The result line of a child process.
#[derive(Debug)]
struct ChildOutput {
    good: bool,
    fingerprint: String,
    text: String,
}

fn in_a_process(seed: u64, mutation: Option<Mutation>) -> ChildOutput {
    let plan = mutation.map_or(seed.to_string(), |mutation| format!("{seed} {mutation:?}"));
    let child = Command::new(std::env::current_exe().unwrap())
        .args(["sim::tests::child", "--exact", "--nocapture", "--test-threads=1"])
        .env(PLAN, &plan)
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&child.stdout).into_owned();
    let errors = String::from_utf8_lossy(&child.stderr);
    let fingerprint = text.lines().find_map(|line| line.strip_prefix("fingerprint "));
    ChildOutput {
        good: child.status.success() && fingerprint.is_some() && !errors.contains("panicked"),
        fingerprint: fingerprint.unwrap_or_default().to_owned(),
        text: format!("{text}{errors}"),
    }
}

/// Runs only as a child process: simulates with the parameters from its parent.
#[test]
fn child() {
    let Ok(plan) = std::env::var(PLAN) else { return };
    let (seed, mutation) = plan.split_once(' ').unwrap_or((&plan, ""));
    let mutation = match mutation {
        "" => None,
        "LyingSync" => Some(Mutation::LyingSync),
        "StaleReads" => Some(Mutation::StaleReads),
        "Forgetful" => Some(Mutation::Forgetful),
        other => panic!("no mutation {other}"),
    };
    if let Ok(filter) = std::env::var(LOG) {
        let filter = tracing_subscriber::EnvFilter::new(filter);
        tracing_subscriber::fmt().with_env_filter(filter).without_time().with_ansi(false).init();
    }
    let report = simulate(Plan { seed: seed.parse().unwrap(), mutation });
    if let Ok(directory) = std::env::var(TRACES) {
        std::fs::write(format!("{directory}/{seed}"), &report.trace).unwrap();
    }
    println!("seed {seed}: {}", report.summary);
    println!("fingerprint {}", report.fingerprint);
    for violation in report.violations.iter().take(20) {
        println!("violation: {violation}");
    }
    assert!(report.violations.is_empty(), "seed {seed} has {}", report.violations.len());
}

/// Runs seeds in parallel processes.
fn run_all(seeds: Range<u64>, processes: usize) {
    let next = AtomicU64::new(seeds.start);
    let bad = Mutex::new(Vec::new());
    std::thread::scope(|scope| {
        for _ in 0..processes {
            scope.spawn(|| {
                while let seed = next.fetch_add(1, Ordering::Relaxed)
                    && seed < seeds.end
                {
                    let said = in_a_process(seed, None);
                    if !said.good {
                        println!("{}\nagain: {CHOSEN}={seed}..{}\n", said.text, seed + 1);
                        bad.lock().push(seed);
                    }
                }
            });
        }
    });
    let bad = bad.into_inner();
    assert!(bad.is_empty(), "seeds {bad:?} failed");
}

/// One process per core.
fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, NonZero::get)
}

#[test]
fn seeds_0_to_199() {
    run_all(0..200, cores());
}

#[test]
fn chosen_seeds() {
    let Ok(text) = std::env::var(CHOSEN) else { return };
    let (from, to) = text.split_once("..").expect("KONTIKI_SIM_SEEDS is from..to");
    run_all(from.parse().unwrap()..to.parse().unwrap(), cores());
}

#[test]
fn same_seed_gives_the_same_trace() {
    for seed in 1_000..1_003 {
        let (first, second) = (in_a_process(seed, None), in_a_process(seed, None));
        assert!(!first.fingerprint.is_empty(), "{}", first.text);
        assert_eq!(first.fingerprint, second.fingerprint, "seed {seed}");
    }
}

/// Whether a violation is found with one of these seeds.
fn is_found(mutation: Mutation) -> bool {
    (0..16).any(|seed| {
        let said = in_a_process(seed, Some(mutation));
        said.text.contains("violation")
    })
}

#[test]
fn checker_finds_a_disk_that_syncs_too_late() {
    assert!(is_found(Mutation::LyingSync));
}

#[test]
fn checker_finds_stale_reads() {
    assert!(is_found(Mutation::StaleReads));
}

#[test]
fn checker_finds_repeated_proposals() {
    assert!(is_found(Mutation::Forgetful));
}
