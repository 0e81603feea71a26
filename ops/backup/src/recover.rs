//! `kontiki recover`: restarts a cluster from one server after the quorum is lost permanently.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use clap::Args;
use kontiki_command::{output::Output, render::columns};
use kontiki_files::DATA_DIR;
use kontiki_membership::{
    join::state::{DataDirectory, Origin, State},
    server::rejoin::mounts,
};
use kontiki_raft::{backup, backup::Survivor, is_being_replaced};

use crate::server::line;

#[derive(Args, Debug)]
pub struct Arguments {
    /// Data folder of the stopped server to recover
    #[arg(long, env = "KONTIKI_DATA_DIR", value_name = "DIR", default_value = DATA_DIR)]
    data_dir: PathBuf,
    /// Data folders of other stopped servers, or copies: the most advanced one is used
    #[arg(long, value_name = "DIR")]
    from: Vec<PathBuf>,
    /// Recover, instead of only showing what would be lost
    #[arg(long)]
    yes: bool,
}

pub fn run(arguments: &Arguments) -> Result<()> {
    let directory = DataDirectory::open(&arguments.data_dir)?;
    let Some(mut state) = directory.state()? else {
        bail!("{} is not the data folder of a server", directory.path.display());
    };
    let own = directory.path.join("store");
    refuse_unmounted(&directory.path)?;
    let stores = stores(&own, &arguments.from);
    let was_interrupted = stores.iter().any(|store| is_being_replaced(store));
    let survivors = survey(&stores)?;
    let Some(chosen) = backup::most_advanced(&survivors)?.cloned() else {
        bail!("nothing survived in {}", own.display());
    };
    report(&survivors, &chosen)?;
    if !arguments.yes {
        let unchanged = if was_interrupted { "nothing else" } else { "nothing" };
        bail!(
            "{unchanged} was changed; make sure that the other servers are never started again, \
             and run this again with --yes"
        );
    }
    let (recovered, kept) = backup::recover(&chosen, &own, &state.node_name)?;
    line::record_fork(&directory.path, chosen.generation, false, &recovered)?;
    clear_servers(&mut state, &directory)?;
    note_kept(kept.as_deref());
    Output.line(&format!(
        "recovered as generation {} of cluster {:016x}: member {} is the only one, at revision {}; \
         start it with `kontiki server --data-dir {}`, then join the others again with empty \
         data folders",
        recovered.generation,
        recovered.cluster,
        recovered.member,
        recovered.revision,
        directory.path.display()
    ))
}

/// Fails if a disk of the store is missing, because it would hide a new store once it is mounted.
pub(crate) fn refuse_unmounted(data_dir: &Path) -> Result<()> {
    mounts::refuse_missing(data_dir)?;
    for part in ["store/log", "store/state"] {
        kontiki_config::fstab::refuse_unmounted(&data_dir.join(part))?;
    }
    Ok(())
}

pub(crate) fn note_kept(previous_store: Option<&Path>) {
    if let Some(kept) = previous_store {
        Output.note(&format!(
            "The previous store is kept in {}; delete it once the cluster works.",
            kept.display()
        ));
    }
}

/// Returns the server's own store, and then those of `--from`.
fn stores(own: &Path, from: &[PathBuf]) -> Vec<PathBuf> {
    let others = from.iter().map(|directory| {
        let store = directory.join("store");
        if store.is_dir() { store } else { directory.clone() }
    });
    [own.to_path_buf()].into_iter().chain(others).collect()
}

/// Reads the state of all stores. Unreadable ones are skipped if others are readable.
fn survey(stores: &[PathBuf]) -> Result<Vec<Survivor>> {
    let mut survivors = Vec::new();
    let mut problem = None;
    for store in stores {
        if is_being_replaced(store) {
            Output.note(&format!("Completing an interrupted recovery in {}.", store.display()));
        }
        match backup::survey(store) {
            Ok(survivor) => survivors.push(survivor),
            Err(error) => {
                Output.note(&format!("skipped: {error}"));
                problem = Some(error);
            }
        }
    }
    match problem {
        Some(error) if survivors.is_empty() => Err(error).context("nothing survived"),
        _ => Ok(survivors),
    }
}

/// Prints the state of the directories, and which writes may be lost.
fn report(survivors: &[Survivor], chosen: &Survivor) -> Result<()> {
    let header = ["STORE", "MEMBER", "GENERATION", "TERM", "LAST ENTRY", "COMMITTED", "REVISION"];
    let mut lines = vec![header.map(str::to_owned).to_vec()];
    for survivor in survivors {
        lines.push(vec![
            survivor.store.display().to_string(),
            survivor.member.to_string(),
            survivor.generation.to_string(),
            survivor.last_term.to_string(),
            survivor.last_index.to_string(),
            survivor.committed.to_string(),
            survivor.revision.to_string(),
        ]);
    }
    Output.data(&columns(&lines))?;
    let lost: Vec<String> = chosen
        .members
        .iter()
        .filter(|member| survivors.iter().all(|survivor| survivor.member != member.id))
        .map(|member| format!("{} ({})", member.name, member.id))
        .collect();
    let tail = chosen.last_index.saturating_sub(chosen.committed);
    Output.note(&format!(
        "The store in {} is the most advanced. Its whole log is used, up to entry {} of term {}: {tail} \
         entries behind {} were not known to be committed, and may be writes that were never \
         acknowledged.",
        chosen.store.display(),
        chosen.last_index,
        chosen.last_term,
        chosen.committed,
    ));
    if !lost.is_empty() {
        Output.note(&format!(
            "Writes that only {} knew of are lost: whatever they acknowledged behind entry {}.",
            lost.join(" and "),
            chosen.last_index
        ));
    }
    Ok(())
}

/// Removes the former servers from the state, because they are not members any more. A witness
/// becomes a server.
fn clear_servers(state: &mut State, directory: &DataDirectory) -> Result<()> {
    state.servers.clear();
    if state.origin == Origin::Witness {
        state.origin = Origin::Server;
    }
    directory.save_state(state)
}
