//! Holds a key by a lease of the store, renews it through any server, and lets it expire.

use anyhow::Result;
use etcd_client::PutOptions;

use super::{Workload, etcd::revision};
use crate::{
    history::{Lease, generation},
    testbed::bounded,
};

pub(crate) const PREFIX: &str = "/chaos/leases/";
const TTL_SECONDS: u8 = 3;
const RENEWALS: usize = 6;

pub(super) async fn run(mut workload: Workload) {
    loop {
        workload.pause(500).await;
        // A lease that could not be granted promises nothing.
        if let Ok(Some(lease)) = Box::pin(hold(&mut workload)).await {
            workload.testbed.history().leases.push(lease);
        }
    }
}

/// `None` if a restore may have removed the lease.
async fn hold(workload: &mut Workload) -> Result<Option<Lease>> {
    let testbed = workload.testbed.clone();
    let mut client = testbed.etcd(&workload.any_server(), 0).await?;
    let mut renewed = testbed.now();
    let id = bounded(client.lease_grant(TTL_SECONDS.into(), None)).await?.id();
    let key = format!("{PREFIX}{id}");
    let put = bounded(client.put(&*key, "", Some(PutOptions::new().with_lease(id)))).await?;
    let granted = generation(revision(put.header())?);
    let mut renewals = 0..RENEWALS;
    loop {
        workload.pause(400).await;
        let mut client = testbed.etcd(&workload.any_server(), 0).await?;
        let sent = testbed.now();
        if renewals.next().is_some() && bounded(client.lease_keep_alive(id)).await.is_ok() {
            renewed = sent;
        }
        if let Ok(response) = bounded(client.get(&*key, None)).await
            && response.kvs().is_empty()
        {
            let lease = Lease { ttl: TTL_SECONDS.into(), renewed, gone: testbed.now() };
            return Ok((generation(revision(response.header())?) == granted).then_some(lease));
        }
    }
}
