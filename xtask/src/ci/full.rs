//! `ci --full`: runs the [`stages`](super::stages) that have not passed yet, and prints a table of all.

use std::{
    io::Write,
    path::{Path, PathBuf},
    process::Command,
    time::Instant,
};

use anyhow::{Context, Result, bail, ensure};

use super::{
    ledger::{self, Ledger, Outcome, stamp},
    stages::STAGES,
};
use crate::{
    environment::{Environment, capture, say},
    skip::{Requirement, Skipped},
};

pub(super) const USAGE: &str = "usage: cargo xtask ci [--skip NEED] [--full [--pgo] [--given DIR] [--again | --table] [STAGE...]]";

pub(super) struct Stage {
    pub(super) name: &'static str,
    /// The stage whose files this one uses.
    pub(super) after: Option<&'static str>,
    /// The file that it builds for later stages.
    pub(super) makes: Option<&'static str>,
    /// What has to be in the folder of `--given`.
    pub(super) given: &'static [&'static str],
    /// Skipping this leaves the whole stage out.
    pub(super) needs: Option<Requirement>,
    pub(super) reads_documents: bool,
    pub(super) run: fn(&Run<'_>) -> Result<()>,
}

impl Stage {
    pub(super) const fn new(name: &'static str, run: fn(&Run<'_>) -> Result<()>) -> Stage {
        Stage {
            name,
            after: None,
            makes: None,
            given: &[],
            needs: None,
            reads_documents: false,
            run,
        }
    }

    pub(super) const fn after(self, earlier: &'static str) -> Stage {
        Stage { after: Some(earlier), ..self }
    }

    pub(super) const fn makes(self, file: &'static str) -> Stage {
        Stage { makes: Some(file), ..self }
    }

    pub(super) const fn given(self, given: &'static [&'static str]) -> Stage {
        Stage { given, ..self }
    }
}

#[derive(Debug, Default)]
struct Options {
    pgo: bool,
    given: Option<PathBuf>,
    again: bool,
    only_table: bool,
    chosen: Vec<String>,
}

impl Options {
    fn parse(arguments: &[String], stages: &[Stage]) -> Result<Options> {
        let mut options = Options::default();
        let mut words = arguments.iter();
        while let Some(word) = words.next() {
            match word.as_str() {
                "--full" => {}
                "--pgo" => options.pgo = true,
                "--again" => options.again = true,
                "--table" => options.only_table = true,
                "--given" => {
                    let folder = Path::new(words.next().context(USAGE)?);
                    ensure!(folder.is_dir(), "--given {} is no folder", folder.display());
                    options.given = Some(folder.canonicalize()?);
                }
                flag if flag.starts_with('-') => bail!(USAGE),
                name if stages.iter().any(|stage| stage.name == name) => {
                    options.chosen.push(word.clone());
                }
                name => {
                    bail!("there is no stage {name:?}; `cargo xtask ci --full --table` lists them")
                }
            }
        }
        ensure!(!(options.again && options.only_table), USAGE);
        Ok(options)
    }

    fn build(&self) -> &'static str {
        if self.pgo { "pgo" } else { "plain" }
    }

    fn wants(&self, stage: &Stage) -> bool {
        self.chosen.is_empty() || self.chosen.iter().any(|name| name == stage.name)
    }
}

/// What all stages of one call share.
pub(super) struct Run<'a> {
    pub(super) environment: &'a Environment,
    pub(super) skipped: &'a Skipped,
    options: Options,
    stages: &'a [Stage],
    ledger: Ledger,
}

enum State {
    LeftOut(String),
    Open,
    Ended(Outcome),
}

pub(super) fn run(
    environment: &Environment,
    skipped: &Skipped,
    arguments: &[String],
) -> Result<()> {
    ensure!(
        !skipped.has(Requirement::Root),
        "--full runs clusters, which needs root; drop `--skip root`"
    );
    let run = Run::new(environment, skipped, STAGES, arguments)?;
    if !run.options.only_table {
        let _lock = ledger::lock(environment)?;
        run.go_on()?;
    }
    write!(std::io::stdout(), "\n{}\n{}", run.title()?, run.table()?)?;
    run.conclude()
}

impl<'a> Run<'a> {
    fn new(
        environment: &'a Environment,
        skipped: &'a Skipped,
        stages: &'a [Stage],
        arguments: &[String],
    ) -> Result<Run<'a>> {
        let options = Options::parse(arguments, stages)?;
        let ledger = Ledger::open(environment, options.build())?;
        Ok(Run { environment, skipped, options, stages, ledger })
    }

    pub(super) fn is_profile_guided(&self) -> bool {
        self.options.pgo
    }

    /// Returns the path of something that a stage builds for later ones.
    pub(super) fn built(&self, name: &str) -> PathBuf {
        self.ledger.directory.join(name)
    }

    pub(super) fn given(&self, name: &str) -> Result<PathBuf> {
        let path =
            self.options.given.as_ref().and_then(|given| given.join(name).canonicalize().ok());
        path.with_context(|| format!("--given has no {name}"))
    }

    /// A failure does not end the run, so that one night shows all of them.
    fn go_on(&self) -> Result<()> {
        let mut tried = Vec::new();
        let mut wanted = self.stages.iter().filter(|stage| self.options.wants(stage));
        wanted.try_for_each(|stage| self.reach(stage, &mut tried).map(drop))
    }

    /// Runs a stage if that is due, after the one that it depends on. Returns whether it has passed.
    fn reach(&self, stage: &Stage, tried: &mut Vec<&str>) -> Result<bool> {
        let is_due = !tried.contains(&stage.name) && self.reason_to_leave_out(stage).is_none();
        tried.push(stage.name);
        let has_passed = self.has_passed(stage)?;
        let is_repeated = self.options.again && self.options.wants(stage);
        if !is_due || (has_passed && !is_repeated) {
            return Ok(has_passed);
        }
        if let Some(earlier) = self.earlier(stage)
            && !self.reach(earlier, tried)?
        {
            return Ok(false);
        }
        say(&format!("\n=== stage {}", stage.name));
        let conditions = self.conditions(stage)?;
        self.ledger.forget(stage.name)?;
        let start = Instant::now();
        let ended = (stage.run)(self).inspect_err(|error| say(&format!("xtask: {error:#}")));
        let outcome = Outcome { has_passed: ended.is_ok(), seconds: start.elapsed().as_secs() };
        self.ledger.record(stage.name, &conditions, outcome)?;
        Ok(outcome.has_passed)
    }

    fn earlier(&self, stage: &Stage) -> Option<&Stage> {
        self.stages.iter().find(|other| Some(other.name) == stage.after)
    }

    fn has_passed(&self, stage: &Stage) -> Result<bool> {
        Ok(matches!(self.state(stage)?, State::Ended(Outcome { has_passed: true, .. })))
    }

    fn reason_to_leave_out(&self, stage: &Stage) -> Option<String> {
        if stage.needs.is_some_and(|need| self.skipped.has(need)) {
            return Some("skipped as asked".to_owned());
        }
        stage.given.iter().find_map(|name| self.given(name).err()).map(|error| error.to_string())
    }

    fn state(&self, stage: &Stage) -> Result<State> {
        let last = self.ledger.read(stage.name);
        // Leaving a stage out must not hide that it has failed.
        if let Some((_, outcome @ Outcome { has_passed: false, .. })) = last {
            return Ok(State::Ended(outcome));
        }
        if let Some(reason) = self.reason_to_leave_out(stage) {
            return Ok(State::LeftOut(reason));
        }
        let Some((conditions, outcome)) = last else { return Ok(State::Open) };
        let holds = stage.makes.is_none_or(|file| self.built(file).exists())
            && self.earlier(stage).map_or(Ok(true), |earlier| self.has_passed(earlier))?
            && conditions == self.conditions(stage)?;
        Ok(if holds { State::Ended(outcome) } else { State::Open })
    }

    /// Describes what the outcome of a stage depends on, besides the files of the clone.
    fn conditions(&self, stage: &Stage) -> Result<String> {
        let mut conditions = Vec::new();
        for name in stage.given {
            conditions.push(stamp(&self.given(name)?)?);
        }
        if let Some(file) = self.earlier(stage).and_then(|earlier| earlier.makes) {
            conditions.push(stamp(&self.built(file))?);
        }
        if stage.reads_documents {
            conditions.push(self.ledger.digest_of_documents()?);
            conditions.extend(self.skipped.of_a_merge().map(str::to_owned));
        } else if stage.makes.is_none() {
            conditions.extend(self.skipped.of_tests().map(str::to_owned));
        }
        Ok(conditions.join(" "))
    }

    fn title(&self) -> Result<String> {
        let mut git = Command::new("git");
        git.args(["describe", "--always", "--dirty"]).current_dir(&self.environment.root);
        let skipped = match self.skipped.names().as_str() {
            "" => String::new(),
            names => format!(", without what needs {names}"),
        };
        let commit = capture(&mut git)?;
        Ok(format!("Stages of {}, {} build{skipped}\n", commit.trim(), self.options.build()))
    }

    fn table(&self) -> Result<String> {
        let mut table = "| stage | result | time |\n|---|---|---:|\n".to_owned();
        for stage in self.stages {
            let (result, time) = match self.state(stage)? {
                State::LeftOut(reason) => (format!("left out: {reason}"), String::new()),
                State::Open => ("not run".to_owned(), String::new()),
                State::Ended(Outcome { has_passed, seconds }) => {
                    let result = if has_passed { "passed" } else { "FAILED" };
                    (result.to_owned(), format!("{}:{:02}", seconds / 60, seconds % 60))
                }
            };
            table += &format!("| {:<18} | {result:<7} | {time:>5} |\n", stage.name);
        }
        Ok(table)
    }

    /// Fails unless the wanted stages have passed. One that is asked for by name may not be left out.
    fn conclude(&self) -> Result<()> {
        let mut missing = Vec::new();
        for stage in self.stages.iter().filter(|stage| self.options.wants(stage)) {
            match self.state(stage)? {
                State::Ended(Outcome { has_passed: true, .. }) => {}
                State::LeftOut(_) if self.options.chosen.is_empty() => {}
                _ => missing.push(stage.name),
            }
        }
        ensure!(missing.is_empty(), "these stages have not passed: {}", missing.join(", "));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::{super::ledger::tests::clone, *};

    /// Notes its name in the target folder, and fails while a file there says so.
    fn visit(run: &Run<'_>, name: &str) -> Result<()> {
        let target = &run.environment.target;
        let visited = fs::read_to_string(target.join("visited")).unwrap_or_default();
        fs::write(target.join("visited"), format!("{visited} {name}"))?;
        ensure!(!target.join(name).exists());
        // The length stands for a time that has changed, whatever the clock's resolution.
        let made = fs::read_to_string(run.built(name)).unwrap_or_default();
        Ok(fs::write(run.built(name), made + "more")?)
    }

    const FAKES: &[Stage] = &[
        Stage::new("build", |run| visit(run, "build")).makes("build"),
        Stage::new("tests", |run| visit(run, "tests")).after("build"),
        Stage { reads_documents: true, ..Stage::new("book", |run| visit(run, "book")) },
        Stage::new("suite", |run| visit(run, "suite")).after("build").given(&["programs"]),
    ];

    #[test]
    fn a_run_goes_on_where_the_last_one_has_stopped() {
        let (directory, environment) = clone();
        let target = &environment.target;
        let skipped = Skipped::default();
        let call = |line: &str| {
            fs::write(target.join("visited"), "").unwrap();
            let arguments = Vec::from_iter(line.split_whitespace().map(str::to_owned));
            let run = Run::new(&environment, &skipped, FAKES, &arguments).unwrap();
            run.go_on().unwrap();
            let visited = fs::read_to_string(target.join("visited")).unwrap();
            (visited.trim().to_owned(), run.conclude().is_ok(), run.table().unwrap())
        };
        let expect = |line: &str, visited: &str, is_whole: bool| {
            let (found, has_passed, table) = call(line);
            assert_eq!((found.as_str(), has_passed), (visited, is_whole), "{line}\n{table}");
            table
        };
        fs::create_dir(target).unwrap();
        fs::write(target.join("build"), "").unwrap();
        let table = expect("", "build book", false);
        for result in
            ["| FAILED ", "| not run ", "| passed ", "| left out: --given has no programs"]
        {
            assert!(table.contains(result), "{table}");
        }
        fs::remove_file(target.join("build")).unwrap();
        expect("tests", "build tests", true);
        expect("", "", true);
        expect("suite", "", false);
        expect("--again tests", "tests", true);

        expect("--again build", "build", true);
        expect("", "tests", true);

        let given = format!("--given {}", directory.path().display());
        fs::write(directory.path().join("programs"), "first").unwrap();
        expect(&given, "suite", true);
        expect(&given, "", true);
        fs::write(directory.path().join("programs"), "another").unwrap();
        fs::write(target.join("suite"), "").unwrap();
        expect(&given, "suite", false);
        expect("", "", false);
        fs::remove_file(target.join("suite")).unwrap();
        expect(&given, "suite", true);
        fs::write(environment.root.join("README.md"), "the results").unwrap();
        expect("", "book", true);
        expect("--pgo build", "build", true);
        fs::write(environment.root.join("new.rs"), "").unwrap();
        expect("", "build tests book", true);
    }

    #[test]
    fn each_stage_has_its_own_name_and_follows_the_one_that_it_uses() {
        for (index, stage) in STAGES.iter().enumerate() {
            let is_earlier = |name: &str| STAGES[..index].iter().any(|other| other.name == name);
            assert!(
                !is_earlier(stage.name) && stage.after.is_none_or(is_earlier),
                "{}",
                stage.name
            );
        }
    }
}
