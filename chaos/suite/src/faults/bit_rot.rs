//! Damages a file of a member's store.
//!
//! The server must not serve wrong data, and has to join again by itself as a new member.

use std::fs;

use anyhow::{Context, Result, ensure};
use kontiki_lab::Signal;
use rand::{RngExt, rngs::StdRng, seq::IteratorRandom};
use walkdir::WalkDir;

use super::{Fault, Injection, ONE_SERVER, Scope, replace_member};
use crate::{
    history::Effect,
    testbed::{DATA_DIR, Testbed},
};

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
    let other = fault.other_server()?;
    let former = testbed.until("the member's id", || voter_id(testbed, host, &other))?;
    // A shutdown writes the state to tables.
    testbed.stop(host, Signal::Terminate);
    let data = testbed.path(host, DATA_DIR)?;
    // `member.json` counts store corruptions. It is deleted because a long run would exceed a
    // server's daily limit.
    let _ = fs::remove_file(data.join("member.json"));
    let store = data.join("store");
    let files = WalkDir::new(&store).sort_by_file_name().into_iter().flatten().filter(|file| {
        let extension = file.path().extension().and_then(|extension| extension.to_str());
        extensions.contains(&extension.unwrap_or_default())
            && file.metadata().is_ok_and(|file| file.len() > 0)
    });
    let path = files.choose(&mut fault.random).context("the store has no such file")?.into_path();
    let mut bytes = fs::read(&path)?;
    if path.extension().is_some_and(|extension| extension == "log") {
        // The preallocated zeros at the end of a log are skipped, because corrupting them loses no
        // data.
        let used = bytes.iter().rposition(|byte| *byte != 0).map_or(bytes.len(), |last| last + 1);
        bytes.truncate(used);
    }
    change(&mut bytes, &mut fault.random);
    fs::write(&path, bytes)?;
    testbed.start(host)?;
    fault.hold()?;
    if testbed.options.upgrade_from.is_some() {
        // The server may run an older release, which waits for an operator instead of rejoining.
        testbed.erase(host)?;
        return replace_member::rejoin(fault);
    }
    testbed.until_ready(host)?;
    let is_unread = testbed.until("the member's id", || voter_id(testbed, host, &other))? == former;
    let reaction = if is_unread { "kept running" } else { "joined again" };
    fault.details.push(format!("{}: the server {reaction}", path.strip_prefix(&store)?.display()));
    if is_unread {
        // The server could notice the damage during a later fault, so its store is deleted now.
        testbed.stop(host, Signal::Kill);
        fs::remove_dir_all(&store)?;
        testbed.start(host)?;
    }
    testbed.until("the server to vote as a new member", || {
        ensure!(voter_id(testbed, host, &other)? != former, "it is still member {former}");
        Ok(())
    })
}

/// Returns the member ID of the voter `host`, according to `server`.
fn voter_id(testbed: &Testbed, host: &str, server: &str) -> Result<String> {
    let list = testbed.runtime.block_on(testbed.get_json(server, "/kontiki/v1/members"))?;
    let mut members = list["members"].as_array().into_iter().flatten();
    let member = members.find(|member| member["name"] == host && member["voter"] == true);
    Ok(member.with_context(|| format!("{host} does not vote: {list}"))?["id"].to_string())
}
