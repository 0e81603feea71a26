//! Damages a file of a member's store.
//!
//! The member may stop or go on, but must not serve wrong data. Then it is replaced.

use std::fs;

use anyhow::{Context, Result};
use kontiki_lab::Signal;
use rand::{Rng, rngs::StdRng, seq::IteratorRandom};
use walkdir::WalkDir;

use super::{Fault, Injection, ONE_SERVER, Scope, replace_member};
use crate::{history::Effect, testbed::DATA_DIR};

pub(super) const FAULT: Fault = Fault {
    name: "bit-rot",
    description: "a bit of a log or state file is flipped",
    scope: Scope::Cluster,
    targets: ONE_SERVER,
    effects: &[Effect::Exits],
    inject,
};

fn inject(fault: &mut Injection<'_>) -> Result<()> {
    damage(fault, &["log", "sst"], |bytes, random| {
        let offset = random.random_range(0..bytes.len());
        bytes[offset] ^= 1 << random.random_range(0..8);
    })
}

/// Changes a file of the store that has one of these extensions, while the server is stopped.
pub(super) fn damage(
    fault: &mut Injection<'_>,
    extensions: &[&str],
    change: fn(&mut Vec<u8>, &mut StdRng),
) -> Result<()> {
    let (testbed, host) = (fault.testbed, &fault.hosts[0]);
    // A shutdown writes the state to tables.
    testbed.stop(host, Signal::Terminate);
    let (since, store) = (testbed.now(), testbed.path(host, DATA_DIR)?.join("store"));
    let files = WalkDir::new(&store).sort_by_file_name().into_iter().flatten().filter(|file| {
        let extension = file.path().extension().and_then(|extension| extension.to_str());
        extensions.contains(&extension.unwrap_or_default())
            && file.metadata().is_ok_and(|file| file.len() > 0)
    });
    let path = files.choose(&mut fault.random).context("the store has no such file")?.into_path();
    let mut bytes = fs::read(&path)?;
    change(&mut bytes, &mut fault.random);
    fs::write(&path, bytes)?;
    testbed.start(host)?;
    fault.hold()?;
    let reaction = if testbed.has_exited(host, since) { "stopped" } else { "kept running" };
    fault.details.push(format!("{}: the server {reaction}", path.strip_prefix(store)?.display()));
    testbed.erase(host)?;
    replace_member::rejoin(fault)
}
