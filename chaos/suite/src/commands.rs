//! The command line.

use std::{
    fs,
    io::{ErrorKind, Write, stdout},
    path::{Path, PathBuf},
    thread,
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use clap::{ArgGroup, Args, Parser};
use kontiki_base::CancellationToken;
use kontiki_lab::{cluster, progress::Progress};
use parking_lot::{Mutex, RwLock};
use tokio::signal::unix::{SignalKind, signal};

use crate::{
    alerts, faults, invariants,
    report::{self, Report, Summary, Verdict},
    requirements,
    run::{self, Plan},
    scenario::{BUILT_IN, Scenario},
    testbed::Options,
};

/// The deliberate bugs of a binary with failpoints.
const MUTATIONS: [&str; 25] = [
    "apply-twice",
    "blame-leader",
    "double-allocate-port",
    "ignore-budget",
    "ignore-compare",
    "ignore-finalizers",
    "ignore-heartbeats",
    "ignore-mass-loss",
    "ignore-probes",
    "ignore-renewal",
    "keep-stale-address",
    "keep-taint",
    "lose-log-tail",
    "pass-health-check",
    "reorder-events",
    "repeat-event",
    "share-lock",
    "skip-confirmation",
    "skip-event",
    "skip-fence",
    "skip-fsync",
    "skip-guard",
    "skip-taint",
    "stale-read",
    "witness-leads",
];

/// Injects faults into a Kontiki cluster on this machine, and checks that nothing is lost.
///
/// Exits with 0 if all runs pass, 1 after a violation, 2 if a run could not be completed.
#[derive(Parser)]
#[command(name = "kontiki-chaos", version)]
pub(crate) enum Command {
    /// Check that alerts fire under their faults and that dashboards have data
    Alerts(alerts::Arguments),
    /// The CSI driver that the suite starts on its hosts
    #[command(hide = true)]
    CsiDriver(kontiki_csi_driver::Options),
    /// List scenarios, faults and invariants
    List,
    /// Run scenarios, each on a new cluster
    Run {
        #[command(flatten)]
        selection: Selection,
        #[command(flatten)]
        settings: Settings,
    },
    /// Repeat a run: the same seed, and the same faults at the same steps
    Replay {
        /// Folder with the run's report.json
        #[arg(value_name = "DIR")]
        directory: PathBuf,
        #[command(flatten)]
        settings: Settings,
    },
}

#[derive(Args)]
#[command(group(ArgGroup::new("what").required(true).args(["scenarios", "all", "partial", "pairs", "random"])))]
pub(crate) struct Selection {
    /// Names of scenarios, or their files
    #[arg(value_name = "SCENARIO")]
    scenarios: Vec<String>,
    /// Run all named scenarios except partial-*
    #[arg(long)]
    all: bool,
    /// Run all scenarios named partial-*
    #[arg(long)]
    partial: bool,
    /// Run only the Ith of N parts of the scenarios
    #[arg(long, value_name = "I/N", value_parser = part, conflicts_with_all = ["pairs", "random"])]
    part: Option<(usize, usize)>,
    /// Run random pairs of faults for at least so long, and check for leaks
    #[arg(long, value_name = "TIME", value_parser = |text: &str| duration_up_to(text, 24))]
    pairs: Option<Duration>,
    /// Generate the steps from the seed
    #[arg(long)]
    random: bool,
    /// Seed of faults and workloads [default: a random one]
    #[arg(long, value_name = "N")]
    seed: Option<u32>,
    /// Repeat with so many consecutive seeds
    #[arg(long, value_name = "N", default_value = "1")]
    runs: std::num::NonZeroU16,
    /// Length of a random run, roughly
    #[arg(long, value_name = "TIME", default_value = "1m", value_parser = duration, conflicts_with_all = ["scenarios", "all", "partial", "pairs"])]
    duration: Duration,
    /// Length of every fault [default: the scenario's]
    #[arg(long, value_name = "TIME", value_parser = duration, conflicts_with_all = ["pairs", "random"])]
    fault_duration: Option<Duration>,
    /// Number of servers [default: the scenario's, or 3]
    #[arg(long, value_name = "N")]
    servers: Option<usize>,
    /// Number of workers [default: the scenario's, or 2]
    #[arg(long, value_name = "N")]
    workers: Option<usize>,
    /// Rate of requests; use 20 for a debug build [default: the scenario's, or 100]
    #[arg(long, value_name = "PERCENT")]
    load: Option<u16>,
    /// Switch a deliberate bug on, to test the suite; needs a binary with failpoints
    #[arg(long, value_name = "NAME", value_parser = MUTATIONS)]
    mutation: Option<String>,
}

#[derive(Args)]
pub(crate) struct Settings {
    /// Folder that gets a folder for each run
    #[arg(long, value_name = "DIR", default_value = "chaos-reports")]
    report: PathBuf,
    /// The kontiki to test [default: the one next to this program]
    #[arg(long, value_name = "FILE", env = "KONTIKI_BIN")]
    binary: Option<PathBuf>,
    /// An earlier kontiki that the cluster runs until its first rolling restart
    #[arg(long, value_name = "FILE")]
    upgrade_from: Option<PathBuf>,
    /// Time after a fault within which everything has to work again
    #[arg(long, value_name = "TIME", default_value = "2m", value_parser = duration)]
    recovery_limit: Duration,
    /// Number of runs at the same time, each with a cluster of its own
    #[arg(long, value_name = "N", default_value = "1")]
    jobs: std::num::NonZeroU8,
}

impl Command {
    pub(crate) fn execute(self) -> Result<Verdict> {
        match self {
            Command::Alerts(arguments) => arguments.run(cancelled_by_signals()?),
            Command::CsiDriver(options) => {
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
                runtime.block_on(kontiki_csi_driver::Driver::new(options).serve())?;
                Ok(Verdict::Passed)
            }
            Command::List => list().map(|()| Verdict::Passed),
            Command::Run { selection, settings } => {
                settings.run(&selection.plans()?, selection.all)
            }
            Command::Replay { directory, settings } => {
                settings.run(&[report::load_plan(&directory)?], false)
            }
        }
    }
}

impl Selection {
    fn plans(&self) -> Result<Vec<Plan>> {
        let mut names: Vec<&str> = self.scenarios.iter().map(String::as_str).collect();
        let is_selected =
            |name: &&str| if name.starts_with("partial-") { self.partial } else { self.all };
        names.extend(BUILT_IN.iter().map(|(name, _)| *name).filter(is_selected));
        if let Some((number, parts)) = self.part {
            names = names.into_iter().skip(number - 1).step_by(parts).collect();
            ensure!(
                !names.is_empty(),
                "part {number} of {parts} has no scenario; take fewer parts"
            );
        }
        names.extend(self.random.then_some("random"));
        names.extend(self.pairs.map(|_| "pairs"));
        let first = u64::from(self.seed.unwrap_or_else(rand::random));
        let seeds = (first..).take(self.runs.get().into());
        seeds.flat_map(|seed| names.iter().map(move |name| self.plan(name, seed))).collect()
    }

    fn plan(&self, name: &str, seed: u64) -> Result<Plan> {
        let mut scenario = match self.pairs {
            Some(duration) => Scenario::pairs(seed, duration),
            None if self.random => Scenario::default(),
            None => Scenario::load(name)?,
        };
        scenario.servers = self.servers.unwrap_or(scenario.servers);
        scenario.workers = self.workers.unwrap_or(scenario.workers);
        scenario.load = self.load.unwrap_or(scenario.load);
        if let Some(time) = self.fault_duration {
            let seconds = u32::try_from(time.as_secs())?;
            scenario.steps.iter_mut().flatten().for_each(|planned| planned.seconds = seconds);
        }
        if self.random {
            scenario.description = "Faults generated from the seed.".to_owned();
            scenario.generate(seed, self.duration);
        }
        let name = Path::new(name).file_stem().unwrap_or_default().to_string_lossy().into_owned();
        Ok(Plan { name, seed, mutation: self.mutation.clone(), scenario })
    }
}

impl Settings {
    fn run(&self, plans: &[Plan], may_skip: bool) -> Result<Verdict> {
        for plan in plans {
            plan.scenario.validate().with_context(|| format!("scenario {}", plan.name))?;
        }
        requirements::check()?;
        let find = |path: &PathBuf| {
            path.canonicalize().with_context(|| format!("find {}", path.display()))
        };
        let options = Options {
            binary: self.binary.as_ref().map_or_else(cluster::product, find)?,
            upgrade_from: self.upgrade_from.as_ref().map(find).transpose()?,
            recovery_limit: self.recovery_limit,
            label: None,
            interrupted: cancelled_by_signals()?,
        };
        let mut plans = runnable(plans, &options, may_skip)?;
        plans.sort_by_key(|plan| plan.scenario.needs_whole_machine());
        let machine = RwLock::new(());
        let (queue, summary) = (Mutex::new(plans.as_slice()), Mutex::new(Summary::default()));
        let next = || queue.lock().split_off_first();
        let work = || {
            while let Some(plan) = next() {
                let is_alone = plan.scenario.needs_whole_machine();
                let _turn =
                    (is_alone.then(|| machine.write()), (!is_alone).then(|| machine.read()));
                ensure!(!options.interrupted.is_cancelled(), "interrupted");
                // Without a report the machine is at fault, and further runs would fail too.
                self.run_one(plan, &options, &summary).inspect_err(|_| *queue.lock() = &[])?;
            }
            Ok(())
        };
        let outcome = thread::scope(|scope| {
            let jobs: Vec<_> = (0..self.jobs.get()).map(|_| scope.spawn(work)).collect();
            jobs.into_iter().try_for_each(|job| job.join().expect("runs do not panic"))
        });
        let summary = summary.into_inner();
        if summary.runs() > 1 {
            write!(stdout(), "\n{summary}")?;
            summary.save(&self.report)?;
        }
        ensure!(!options.interrupted.is_cancelled(), "interrupted");
        outcome.map(|()| summary.verdict())
    }

    fn run_one(&self, plan: &Plan, options: &Options, summary: &Mutex<Summary>) -> Result<()> {
        let Plan { name, seed, scenario, .. } = plan;
        Progress::default().heading(&format!("{name}, seed {seed}: {}", scenario.description));
        let directory = self.new_directory(plan)?;
        let label = (self.jobs.get() > 1).then(|| format!("{name}-{seed}"));
        let (history, outcome) = run::run(plan, &Options { label, ..options.clone() }, &directory)?;
        let report =
            Report::new(plan, &history, outcome.err(), replay_command(&directory, options));
        report.save(&history, &directory)?;
        summary.lock().add(&report, &directory);
        Ok(writeln!(stdout(), "{report}  {}", directory.join("report.html").display())?)
    }

    /// Never that of an earlier run: a violation may not happen again.
    fn new_directory(&self, Plan { name, seed, .. }: &Plan) -> Result<PathBuf> {
        let suffixes = [String::new()].into_iter().chain((2..).map(|n| format!(".{n}")));
        let mut directories =
            suffixes.map(|suffix| self.report.join(format!("{name}-{seed}{suffix}")));
        let context = || format!("make a folder in {}", self.report.display());
        fs::create_dir_all(&self.report).with_context(context)?;
        loop {
            let directory = directories.next().expect("numbers do not end");
            match fs::create_dir(&directory) {
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
                made => return made.map(|()| directory).with_context(context),
            }
        }
    }
}

/// The plans that the binary has the features for.
fn runnable<'a>(plans: &'a [Plan], options: &Options, may_skip: bool) -> Result<Vec<&'a Plan>> {
    let mut runnable = Vec::new();
    for plan in plans {
        let Some(reason) = obstacle(plan, options)? else {
            runnable.push(plan);
            continue;
        };
        ensure!(may_skip && plan.mutation.is_none(), "this run of {} {reason}", plan.name);
        writeln!(stdout(), "skipped: {} {reason}", plan.name)?;
    }
    Ok(runnable)
}

fn obstacle(
    Plan { mutation, scenario, .. }: &Plan,
    options: &Options,
) -> Result<Option<&'static str>> {
    let is_mixed = !scenario.keep_old.is_empty();
    if is_mixed && options.upgrade_from.is_none() {
        return Ok(Some("needs an earlier release; give --upgrade-from"));
    }
    let tested = options.upgrade_from.as_ref().filter(|_| !is_mixed).unwrap_or(&options.binary);
    let needs_failpoints = mutation.is_some() || scenario.needs_failpoints();
    Ok((needs_failpoints && !requirements::has_failpoints(tested)?)
        .then_some("needs a binary with failpoints; use `cargo xtask chaos --debug`"))
}

fn replay_command(directory: &Path, options: &Options) -> String {
    let earlier =
        options.upgrade_from.as_ref().map(|path| format!(" --upgrade-from {}", path.display()));
    format!(
        "kontiki-chaos replay {} --binary {}{}",
        directory.display(),
        options.binary.display(),
        earlier.unwrap_or_default()
    )
}

fn list() -> Result<()> {
    let mut out = stdout().lock();
    writeln!(out, "Scenarios:")?;
    for (name, _) in BUILT_IN {
        writeln!(out, "  {name:<24} {}", Scenario::load(name)?.description)?;
    }
    writeln!(out, "\nFaults, with their targets:")?;
    for fault in faults::all() {
        let mut targets: Vec<String> = fault.targets.iter().map(ToString::to_string).collect();
        targets
            .extend(fault.partial_targets().iter().map(|target| format!("{target} if contained")));
        writeln!(out, "  {:<21} {} [{}]", fault.name, fault.description, targets.join(", "))?;
    }
    writeln!(out, "\nInvariants:")?;
    for invariant in invariants::ALL {
        writeln!(out, "  {:<21} {}", invariant.name, invariant.description)?;
    }
    Ok(())
}

fn cancelled_by_signals() -> Result<CancellationToken> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let listen = |kind| runtime.block_on(async { signal(kind) });
    let (mut interrupt, mut terminate) =
        (listen(SignalKind::interrupt())?, listen(SignalKind::terminate())?);
    let token = CancellationToken::new();
    let cancelled = token.clone();
    thread::spawn(move || {
        runtime.block_on(futures::future::select(
            Box::pin(interrupt.recv()),
            Box::pin(terminate.recv()),
        ));
        cancelled.cancel();
    });
    Ok(token)
}

fn part(text: &str) -> Result<(usize, usize), &'static str> {
    let numbers = || {
        let (number, parts) = text.split_once('/')?;
        Some((number.parse().ok()?, parts.parse().ok()?))
    };
    numbers().filter(|(number, parts)| (1..=*parts).contains(number)).ok_or("write a part as 2/3")
}

/// The history is kept in memory, which limits the length of a run.
fn duration(text: &str) -> Result<Duration, String> {
    duration_up_to(text, 1)
}

fn duration_up_to(text: &str, hours: i64) -> Result<Duration, String> {
    let duration = kontiki_api::duration::parse(text)?;
    let is_valid = (1..=hours * 3600).contains(&duration.as_secs());
    is_valid.then(|| duration.unsigned_abs()).ok_or_else(|| format!("use 1s to {hours}h"))
}

#[cfg(test)]
mod tests {
    use clap::FromArgMatches;

    use super::*;

    fn chosen(line: &str) -> Result<Vec<String>> {
        let command = Selection::augment_args(clap::Command::new("run").no_binary_name(true));
        let selection =
            Selection::from_arg_matches(&command.try_get_matches_from(line.split(' '))?)?;
        Ok(selection.plans()?.into_iter().map(|plan| plan.name).collect())
    }

    #[test]
    fn the_parts_have_each_scenario_once() {
        let parts = (1..=3).map(|number| chosen(&format!("--partial --part={number}/3")).unwrap());
        let mut found = Vec::from_iter(parts.flatten());
        let mut all = chosen("--partial").unwrap();
        found.sort();
        all.sort();
        assert_eq!(found, all);
        for wrong in ["--all --part=0/3", "--all --part=4/3", "--all --part=1", "smoke --part=2/2"]
        {
            assert!(chosen(wrong).is_err(), "{wrong}");
        }
    }
}
