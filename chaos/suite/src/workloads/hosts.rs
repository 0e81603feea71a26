//! Samples what the APIs do not show: the processes of workers and the disks of servers.

use std::{collections::BTreeMap, fs, path::Path};

use tokio::task::spawn_blocking;
use walkdir::{WalkDir, os::unix::MetadataExt};

use super::Workload;
use crate::{
    history::Container,
    testbed::{DATA_DIR, Testbed},
};

pub(super) async fn containers(mut workload: Workload) {
    loop {
        workload.pause(700).await;
        let testbed = workload.testbed.clone();
        let sample = move || {
            let all = testbed.nodes.iter().flat_map(|worker| running(&testbed, worker)).collect();
            testbed.history().containers.push((testbed.now(), all));
        };
        spawn_blocking(sample).await.expect("sampling does not panic");
    }
}

/// None, if the worker has no power.
fn running(testbed: &Testbed, worker: &str) -> Vec<Container> {
    let Ok(processes) = testbed.path(worker, "/proc") else { return Vec::new() };
    let container = |process: fs::DirEntry| {
        let pid = process.file_name().to_str()?.parse().ok()?;
        Some(Container { pod: pod_of(&process.path())?, worker: worker.to_owned(), pid })
    };
    fs::read_dir(processes).into_iter().flatten().flatten().filter_map(container).collect()
}

/// The name of the pod, if the process is the first of a container and has not ended.
fn pod_of(process: &Path) -> Option<String> {
    let read = |file| fs::read_to_string(process.join(file)).ok();
    read("comm").filter(|name| name.trim() == "demo-web")?;
    read("status")?.lines().find(|line| line.starts_with("NSpid:") && line.ends_with("\t1"))?;
    read("environ")?.split('\0').find_map(|entry| entry.strip_prefix("HOSTNAME=")).map(Into::into)
}

pub(super) async fn disks(mut workload: Workload) {
    loop {
        let testbed = workload.testbed.clone();
        let sample = move || testbed.servers.iter().for_each(|server| measure(&testbed, server));
        spawn_blocking(sample).await.expect("sampling does not panic");
        workload.pause(3000).await;
    }
}

/// Counts allocated blocks, so also the space that RocksDB reserves behind the end of a file.
fn measure(testbed: &Testbed, server: &str) {
    let Ok(directory) = testbed.path(server, DATA_DIR) else { return };
    let files = WalkDir::new(directory).into_iter().filter_map(|file| file.ok()?.metadata().ok());
    // A snapshot consists of links to the files of the state.
    let blocks: BTreeMap<u64, u64> = files.map(|file| (file.ino(), file.blocks())).collect();
    let megabytes = blocks.values().sum::<u64>() * 512 / 1_000_000;
    let mut history = testbed.history();
    let peak = history.disks.entry(server.to_owned()).or_default();
    if megabytes > peak.1 {
        *peak = (testbed.now(), megabytes);
    }
}
