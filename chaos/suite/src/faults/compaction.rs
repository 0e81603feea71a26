//! Compacts the store's history again and again.
//!
//! Watches that are behind, also those of the API servers, have to list again.

use std::time::Duration;

use anyhow::{Context, Result};
use rand::RngExt;
use tokio::time::timeout;

use super::{Fault, Injection, Scope, Target};
use crate::testbed::Testbed;

pub(super) const FAULT: Fault = Fault {
    name: "compaction",
    description: "all history is compacted, twice a second",
    scope: Scope::Request,
    targets: &[Target::Servers],
    effects: &[],
    inject,
};

fn inject(fault: &mut Injection<'_>) -> Result<()> {
    fault.repeat(|fault| {
        let server = &fault.hosts[fault.random.random_range(0..fault.hosts.len())];
        // Other faults of the step may make it fail.
        let _ = fault.testbed.runtime.block_on(async {
            timeout(Duration::from_secs(1), compact(fault.testbed, server)).await
        });
        fault.testbed.sleep(Duration::from_millis(500))
    })
}

pub(super) async fn compact(testbed: &Testbed, server: &str) -> Result<()> {
    let mut client = testbed.etcd(server, 0).await?;
    let revision = client.get("/", None).await?.header().context("no header")?.revision();
    client.compact(revision, None).await?;
    Ok(())
}
