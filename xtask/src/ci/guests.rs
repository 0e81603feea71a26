//! The stages of `ci --full` that run the steps of `tests/host` in QEMU. Each starts with new guests,
//! so it repeats the steps that its own ones depend on.

use std::{fs, path::Path};

use anyhow::{Context, Result, ensure};

use super::{downloads::DOWNLOADS, full::Run};
use crate::{environment::run as run_command, test_host};

/// Each stage with its arguments. Without faults, the step `replication` only makes the cluster and
/// the database that the steps after it use.
#[rustfmt::skip]
const PARTS: &[(&str, &str)] = &[
    // Both stages end with `removal`, because each leaves other traces for it to find.
    ("vm-install", "install application limits user-namespace join wireguard networkd firewalld removal"),
    ("vm-restarts", "install application join wireguard restart reboot power-cut upgrade containerd removal"),
    ("vm-fencing", "fencing drbd"),
    ("vm-faults-1", "--faults=0..7 replication"),
    ("vm-faults-2", "--faults=7..14 replication"),
    ("vm-faults-3", "--faults=14..21 replication"),
    ("vm-faults-4", "--faults=21..28 replication"),
    ("vm-volumes-1", "--faults=0..0 replication replication-commands replication-leftovers replication-rebuild"),
    // The clones of `replication-data` have the size to which `replication-upkeep` grows the volume.
    ("vm-volumes-2", "--faults=0..0 replication replication-upkeep replication-data replication-restore"),
    ("vm-volumes-3", "--faults=0..0 replication replication-moves replication-siblings replication-wireguard"),
    ("vm-volumes-4", "--faults=0..0 replication replication-removal replication-tutorial"),
];

pub(super) fn run(run: &Run<'_>, stage: &str) -> Result<()> {
    let part = PARTS.iter().find(|(name, _)| *name == stage);
    let (_, arguments) = part.with_context(|| format!("the stage {stage} has no steps"))?;
    run.test_program(test_host::PROGRAM)?;
    // With a folder for each stage, the journals of a failure outlast the next stage.
    let directory = run.built(stage);
    ensure_no_guests(&directory)?;
    let mut command = test_host::command(run.environment, &directory)?;
    run_command(command.arg("--release").arg(run.built(DOWNLOADS)).args(arguments.split(' ')))?;
    Ok(fs::remove_dir_all(directory)?)
}

/// Fails if an interrupted run has left processes, because named steps would go on with them.
fn ensure_no_guests(directory: &Path) -> Result<()> {
    let running = |file: &Path| {
        let pid = fs::read_to_string(file).ok()?;
        // Process ids are reused, so the process must also write to the log beside the file.
        let log = file.with_extension("log").canonicalize().ok()?;
        (fs::read_link(format!("/proc/{pid}/fd/2")).ok()? == log).then_some(pid)
    };
    let files = fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    let files = files.filter(|file| file.extension().is_some_and(|extension| extension == "pid"));
    let pids = Vec::from_iter(files.filter_map(|file| running(&file)));
    ensure!(
        pids.is_empty(),
        "an earlier run in {} has left processes; end them with `kill -KILL {}`",
        directory.display(),
        pids.join(" ")
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, process::Command};

    use super::{super::stages::STAGES, *};

    fn steps(arguments: &str) -> Vec<&str> {
        arguments.split(' ').filter(|word| !word.starts_with("--")).collect()
    }

    #[test]
    fn the_stages_cover_every_step() {
        let source = include_str!("../../../tests/host/src/steps.rs");
        let table = source.split_once("const STEPS").unwrap().1.split_once("];").unwrap().0;
        let rows = table.split("(\"").skip(1);
        let all = BTreeSet::from_iter(rows.map(|row| row.split_once('"').unwrap().0));
        let covered = BTreeSet::from_iter(PARTS.iter().flat_map(|(_, arguments)| steps(arguments)));
        assert_eq!(covered, all);
        let stages = STAGES.iter().map(|stage| stage.name).filter(|name| name.starts_with("vm-"));
        assert_eq!(Vec::from_iter(stages), Vec::from_iter(PARTS.iter().map(|(name, _)| *name)));
    }

    #[test]
    fn the_stages_cover_every_kind_of_fault_once() {
        let source = include_str!("../../../tests/host/src/steps/replication/faults.rs");
        let declaration = source.split_once("const KINDS").unwrap().1.split_once("] =").unwrap().0;
        let kinds: usize = declaration.rsplit(' ').next().unwrap().parse().unwrap();
        let words = PARTS.iter().flat_map(|(_, arguments)| arguments.split(' '));
        let ranges = words.filter_map(|word| word.strip_prefix("--faults=")?.split_once(".."));
        let faults = ranges.flat_map(|(first, end)| first.parse().unwrap()..end.parse().unwrap());
        assert_eq!(faults.collect::<Vec<usize>>(), Vec::from_iter(0..kinds));
    }

    #[test]
    fn each_stage_has_the_steps_that_its_others_need() {
        for (stage, arguments) in PARTS {
            let steps = steps(arguments);
            for step in &steps {
                let needed = match *step {
                    "install" | "fencing" | "drbd" | "replication" | "replication-tutorial" => {
                        continue;
                    }
                    "application" => "install",
                    "limits" | "user-namespace" | "join" => "application",
                    "networkd" => "wireguard",
                    step if step.starts_with("replication-") => "replication",
                    _ => "join",
                };
                assert!(steps.contains(&needed), "{stage} has {step} without {needed}");
            }
        }
    }

    #[test]
    fn processes_of_an_interrupted_run_are_named() {
        let directory = tempfile::tempdir().unwrap();
        ensure_no_guests(&directory.path().join("missing")).unwrap();
        let log = fs::File::create(directory.path().join("one.log")).unwrap();
        let mut guest = Command::new("sleep").arg("60").stderr(log).spawn().unwrap();
        fs::write(directory.path().join("one.pid"), guest.id().to_string()).unwrap();
        let outcome = ensure_no_guests(directory.path());
        guest.kill().unwrap();
        guest.wait().unwrap();
        let error = outcome.unwrap_err().to_string();
        assert!(error.ends_with(&format!("`kill -KILL {}`", guest.id())), "{error}");
        ensure_no_guests(directory.path()).unwrap();
    }
}
