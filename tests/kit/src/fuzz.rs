//! Runs fuzz targets: for a fixed number of seeds in an ordinary run, or as long as `cargo xtask fuzz` says.

use std::{
    io::Write,
    time::{Duration, Instant},
};

use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};

/// The time limit for one input on a busy machine. An input that takes longer counts as a hang.
const CASE_MAX: Duration = Duration::from_secs(10);

/// The first seed of a run and, for a long run, its duration.
pub struct Plan {
    first: u64,
    time: Option<Duration>,
}

impl Plan {
    /// Reads the plan from `KONTIKI_FUZZ_SEED` and `KONTIKI_FUZZ_SECONDS`.
    pub fn from_environment() -> Plan {
        let number = |name: &str| std::env::var(name).ok().and_then(|text| text.parse().ok());
        let seconds = number("KONTIKI_FUZZ_SECONDS");
        Plan {
            first: number("KONTIKI_FUZZ_SEED").unwrap_or(0),
            time: seconds.map(Duration::from_secs),
        }
    }

    /// Returns the seeds for one target: `ordinary` seeds in a normal test run, otherwise as many
    /// as the duration allows.
    pub fn seeds(&self, ordinary: usize) -> impl Iterator<Item = u64> + use<> {
        let start = Instant::now();
        let time = self.time;
        let goes_on = move |done| time.map_or(done < ordinary, |time| start.elapsed() < time);
        (self.first..).enumerate().take_while(move |(done, _)| goes_on(*done)).map(|(_, seed)| seed)
    }
}

/// Prints a target and its seed if the case panics.
pub struct Case(pub &'static str, pub u64);

impl Drop for Case {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let Case(target, seed) = self;
            let _ = writeln!(std::io::stderr(), "{target} failed: KONTIKI_FUZZ_SEED={seed}");
        }
    }
}

/// Calls a target with each seed of the plan, unless `KONTIKI_FUZZ_TARGET` names another.
pub fn run(name: &'static str, ordinary: usize, target: impl Fn(u64)) {
    let wanted = std::env::var("KONTIKI_FUZZ_TARGET").unwrap_or_default();
    if !wanted.is_empty() && wanted != name {
        return;
    }
    let start = Instant::now();
    let mut inputs = 0;
    for seed in Plan::from_environment().seeds(ordinary) {
        let _case = Case(name, seed);
        let started = Instant::now();
        target(seed);
        let took = started.elapsed();
        assert!(took < CASE_MAX, "{name} with seed {seed} took {took:?}");
        inputs += 1;
    }
    let _ = writeln!(std::io::stdout(), "{name}: {inputs} inputs in {:.1?}", start.elapsed());
}

/// Returns one of the examples with a few mutations: changed bytes, cuts, repetitions, and pieces
/// of other examples.
pub fn damaged(seed: u64, examples: &[impl AsRef<[u8]>]) -> Vec<u8> {
    let random = &mut StdRng::seed_from_u64(seed);
    let example = |random: &mut StdRng| examples.choose(random).map_or(&[][..], AsRef::as_ref);
    let mut bytes = example(random).to_vec();
    for _ in 0..random.random_range(0..4) {
        let at = random.random_range(0..=bytes.len());
        let end = bytes.len().min(at + random.random_range(0..12));
        match random.random_range(0..5) {
            0 | 1 if at < bytes.len() => bytes[at] = random.random(),
            2 => drop(bytes.drain(at..end)),
            3 => drop(bytes.splice(at..at, bytes[at..end].repeat(random.random_range(1..200)))),
            _ => {
                let other = example(random);
                let start = random.random_range(0..=other.len());
                bytes.splice(at..at, other[start..].iter().take(30).copied());
            }
        }
    }
    bytes
}
