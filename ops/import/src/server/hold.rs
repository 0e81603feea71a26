//! Keeps scheduler and controllers from acting while an API server of the old cluster answers. Two
//! sets of controllers would give the same volumes, addresses and cloud resources to different pods.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use anyhow::Result;
use kontiki_api::import::{RECORD_NAME, RECORD_NAMESPACE};
use kontiki_apiserver::ApiServer;
use kontiki_base::tasks::{Tasks, leadership::FenceReceiver};
use kontiki_client::Client;
use kontiki_membership::server::rotation::ServerKeys;
use tokio::sync::watch;

use crate::{
    connection::{Credentials, Responder},
    host,
    record::Record,
};

const PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// Returns the fence under which the leader's components act. Unless an import is unfinished, that
/// is `fence` itself. The API server must be ready.
pub fn held_fence(
    fence: FenceReceiver,
    api: &ApiServer,
    client: Client,
    keys: Arc<ServerKeys>,
    data_dir: &Path,
    tasks: &Tasks,
) -> Result<FenceReceiver> {
    if api.caches().get("", "configmaps", RECORD_NAMESPACE, RECORD_NAME).is_none() {
        return Ok(fence);
    }
    let marker = data_dir.join(host::ENDED);
    let (held, receiver) = watch::channel(None);
    tasks.spawn_permanent("hold for the old cluster", (), move |(), tasks| {
        let (is_clear_sender, is_clear) = watch::channel(false);
        let probing = probe(client.clone(), keys.clone(), is_clear_sender, marker.clone());
        let passing = pass_on(fence.clone(), is_clear, held.clone());
        async move {
            let both = Box::pin(futures::future::join(probing, passing));
            tasks.shutdown().run_until_cancelled(both).await;
        }
    });
    Ok(receiver)
}

/// Reports whether no old API server answers, until the move has ended.
async fn probe(
    client: Client,
    keys: Arc<ServerKeys>,
    is_clear: watch::Sender<bool>,
    marker: PathBuf,
) {
    let mut answering = Vec::new();
    loop {
        match Record::find(&client).await {
            Ok(None | Some(Record { is_finishing: true, .. })) => break,
            Ok(Some(record)) => {
                let found = match credentials(&keys).await {
                    Ok(own) => own.find(&record.old_api_servers, Responder::OldApiServer).await,
                    Err(error) => {
                        tracing::warn!("cannot ask the old API servers: {error:#}");
                        answering.clone()
                    }
                };
                if !found.is_empty() && found != answering {
                    tracing::warn!(
                        "scheduler and controllers wait, because the old API server at {} answers; \
                         run `kontiki import pause` there",
                        found.join(" and ")
                    );
                }
                answering = found;
                is_clear.send_replace(answering.is_empty());
            }
            Err(error) if error.is::<kontiki_client::Error>() => {
                tracing::debug!("cannot read the record of the import: {error:#}");
            }
            Err(error) => tracing::warn!("scheduler and controllers may be held: {error:#}"),
        }
        tokio::time::sleep(PROBE_INTERVAL).await;
    }
    is_clear.send_replace(true);
    // With this file, `import back --force` refuses also while no server answers.
    if let Err(error) = kontiki_files::write_private(&marker, "") {
        tracing::warn!("cannot note that the move has ended: {error:#}");
    }
}

/// Issues credentials with the present keys. After a rotation, Kontiki's own servers would refuse
/// earlier ones, and so look like old API servers.
async fn credentials(keys: &ServerKeys) -> Result<Credentials> {
    let cluster = keys.secrets().await.cluster;
    let clients = cluster.client_authority().unwrap_or_else(|| cluster.signer());
    Credentials::administrator(&clients, cluster.roots())
}

/// Copies each change of the fence, or withholds it.
async fn pass_on(
    mut fence: FenceReceiver,
    mut is_clear: watch::Receiver<bool>,
    held: watch::Sender<Option<kontiki_base::Fence>>,
) {
    loop {
        let may_act = *is_clear.borrow_and_update();
        let current = fence.borrow_and_update().filter(|_| may_act);
        held.send_if_modified(|passed| std::mem::replace(passed, current) != current);
        tokio::select! { biased;
            Ok(()) = fence.changed() => {}
            Ok(()) = is_clear.changed() => {}
            else => std::future::pending().await,
        }
    }
}
