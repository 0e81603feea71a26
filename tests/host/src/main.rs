//! `cargo xtask test-host`: a release on Debian 13, with its own kernel and systemd, in QEMU.
//!
//! Each [`guest`] boots the cached [`image`] and is connected to the [`lan`], where this process
//! runs the clients of the [`cluster`]. The [`steps`] use the release as an administrator would.
//! All state is in the working directory and in the guests, so a later run can go on with them.

mod cluster;
mod guest;
mod image;
mod lan;
mod process;
mod release;
mod servers;
mod steps;

use std::{
    fs::{self, File},
    io::Write,
    ops::Range,
    path::PathBuf,
    process::ExitCode,
};

use anyhow::{Context, Result};
use clap::{Parser, builder::PossibleValuesParser};
use kontiki_lab::progress::Progress;

use crate::{cluster::Cluster, steps::STEPS};

/// Tests a release on Debian 13 in QEMU
#[derive(Parser)]
#[command(bin_name = "cargo xtask test-host")]
struct Options {
    /// Folder with the archive, install.sh and SHA256SUMS [default: they are built]
    #[arg(long, value_name = "DIR")]
    release: Option<PathBuf>,
    /// Pause the guests at the end, instead of removing them
    #[arg(long)]
    keep: bool,
    /// Numbers of the faults in the step `replication` [default: one of each kind]
    #[arg(long, value_name = "FIRST..END", value_parser = parse_range)]
    faults: Option<Range<usize>>,
    /// Only run a shell command in the kept guest `one` or `two`
    #[arg(long, num_args = 2, value_names = ["GUEST", "COMMAND"], conflicts_with = "steps")]
    shell: Vec<String>,
    /// Steps to run, in the kept guests if there are any [default: all, in new guests]
    #[arg(value_parser = PossibleValuesParser::new(STEPS.iter().map(|step| step.0)))]
    steps: Vec<String>,
    #[arg(long, hide = true)]
    cache: PathBuf,
    #[arg(long, hide = true)]
    directory: PathBuf,
}

fn parse_range(text: &str) -> Result<Range<usize>> {
    let (first, end) = text.split_once("..").context("write a range, such as 0..16")?;
    Ok(first.parse()?..end.parse()?)
}

fn main() -> ExitCode {
    match run(&Options::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let _ = writeln!(std::io::stderr(), "test-host: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(options: &Options) -> Result<()> {
    let progress = Progress::default();
    let release = options.release.as_ref().map(std::path::absolute).transpose()?;
    fs::create_dir_all(&options.directory)?;
    // Relative paths keep socket paths short enough.
    std::env::set_current_dir(&options.directory)?;
    let lock = File::create("lock")?;
    lock.try_lock().context("another test-host is using the guests")?;
    if let [name, command] = &options.shell[..] {
        return shell(name, command);
    }
    release::offer(&release.context("--release is missing")?)?;
    let image = image::ensure(&options.cache, progress)?;
    let cluster = Cluster { image, progress, faults: options.faults.clone() };
    if options.steps.is_empty() {
        remove()?;
    }
    let outcome = resume().and_then(|()| steps::run(&cluster, &options.steps));
    let ended = if options.keep { pause() } else { remove() };
    progress.log(&format!("consoles and journals are in {}", options.directory.display()));
    outcome.and(ended)
}

fn shell(name: &str, command: &str) -> Result<()> {
    let guest = guest::running().find(|guest| guest.name == name);
    let guest = guest.with_context(|| format!("no guest {name} is kept; run with --keep"))?;
    let output = resume().and_then(|()| guest.run(command));
    pause()?;
    Ok(writeln!(std::io::stdout(), "{}", output?)?)
}

fn resume() -> Result<()> {
    lan::enter()?;
    guest::running().try_for_each(|guest| guest.monitor("cont"))
}

fn pause() -> Result<()> {
    guest::running().try_for_each(|guest| guest.monitor("stop"))
}

fn remove() -> Result<()> {
    guest::ALL
        .iter()
        .map(|guest| guest.name)
        .chain(servers::MEMBERS.map(|member| member.name))
        .chain([lan::PROCESS])
        .try_for_each(process::kill)
}
