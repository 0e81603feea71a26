//! Fuzz tests: no input causes a panic, a hang or a broken invariant. Each target generates input
//! from a seed (shaped by the schemas, then damaged) for one decoder, algorithm or endpoint.
//!
//! In an ordinary run every target gets a fixed number of inputs; `cargo xtask fuzz [TARGET]
//! [--seconds N]` gives it more. A failure names its target and seed; `KONTIKI_FUZZ_SEED` begins
//! there. What was found once stands as an ordinary test where it was mended.

mod decoders;
mod extensions;
mod generator;
mod http;

use std::{
    io::Write,
    time::{Duration, Instant},
};

use generator::Generator;

/// Most time for one input, on a busy machine.
const CASE_MAX: Duration = Duration::from_secs(10);

/// A fuzz target: generates an input and checks the result.
pub(crate) struct Target {
    name: &'static str,
    run: fn(&mut Generator),
}

/// First seed of a run, and its duration unless it is an ordinary one.
pub(crate) struct Plan {
    first: u64,
    time: Option<Duration>,
}

impl Plan {
    pub(crate) fn of_the_environment() -> Plan {
        let number = |name: &str| std::env::var(name).ok().and_then(|text| text.parse().ok());
        let seconds = number("KONTIKI_FUZZ_SECONDS");
        Plan {
            first: number("KONTIKI_FUZZ_SEED").unwrap_or(0),
            time: seconds.map(Duration::from_secs),
        }
    }

    /// The seeds of one target: `ordinary` many, or as many as the duration allows.
    pub(crate) fn seeds(&self, ordinary: usize) -> impl Iterator<Item = u64> + use<> {
        let (start, time) = (Instant::now(), self.time);
        let goes_on = move |done| time.map_or(done < ordinary, |time| start.elapsed() < time);
        (self.first..).enumerate().take_while(move |(done, _)| goes_on(*done)).map(|(_, seed)| seed)
    }
}

/// Prints the seed if a case panics.
struct Case(&'static str, u64);

impl Drop for Case {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let Case(target, seed) = self;
            let _ = writeln!(std::io::stderr(), "{target} failed: KONTIKI_FUZZ_SEED={seed}");
        }
    }
}

#[test]
fn decoders_survive_generated_input() {
    let plan = Plan::of_the_environment();
    let wanted = std::env::var("KONTIKI_FUZZ_TARGET").unwrap_or_default();
    let targets = decoders::TARGETS.iter().chain(extensions::TARGETS);
    for target in targets.filter(|target| wanted.is_empty() || target.name == wanted) {
        let (start, mut inputs) = (Instant::now(), 0);
        for seed in plan.seeds(200) {
            let _case = Case(target.name, seed);
            let begun = Instant::now();
            (target.run)(&mut Generator::new(seed));
            let took = begun.elapsed();
            assert!(took < CASE_MAX, "{} with seed {seed} took {took:?}", target.name);
            inputs += 1;
        }
        println!("{}: {inputs} inputs in {:.1?}", target.name, start.elapsed());
    }
}
