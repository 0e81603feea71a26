//! Competes for a lock of the etcd API through any server, holds it for a moment, and unlocks it.

use anyhow::Result;
use etcd_client::LockOptions;

use super::{Workload, etcd::revision, leases::PREFIX};
use crate::{
    history::{Lock, generation},
    testbed::bounded,
};

/// Enough to wait for the other client and then to hold the lock. The lease is not renewed.
const TTL_SECONDS: u8 = 5;

pub(super) async fn run(mut workload: Workload) {
    loop {
        workload.throttle(600).await;
        // After an error the lease expires, and frees the lock.
        let _ = Box::pin(hold(&mut workload)).await;
    }
}

async fn hold(workload: &mut Workload) -> Result<()> {
    let (testbed, server) = (workload.testbed.clone(), workload.any_server());
    let mut client = testbed.etcd(&server, 0).await?;
    let expires = testbed.now() + f64::from(TTL_SECONDS);
    let lease = bounded(client.lease_grant(TTL_SECONDS.into(), None)).await?.id();
    let options = LockOptions::new().with_lease(lease);
    let lock = bounded(client.lock(format!("{PREFIX}lock"), Some(options))).await?;
    let (acquired, generation) = (testbed.now(), generation(revision(lock.header())?));
    workload.pause(1500).await;
    let released = testbed.now().min(expires);
    if acquired < released {
        testbed.history().locks.push(Lock { server, generation, acquired, released });
    }
    let mut client = testbed.etcd(&workload.any_server(), 0).await?;
    bounded(client.unlock(lock.key())).await.map(drop)
}
