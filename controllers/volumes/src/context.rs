//! Work that runs only on the leading server, and its context for one term.

use std::sync::Arc;

use anyhow::Result;
use async_trait::async_trait;
use k8s_openapi::api::core::v1::PersistentVolume;
use kontiki_api::cluster_version::Feature;
use kontiki_apiserver::ApiServer;
use kontiki_base::tasks::Tasks;
use kontiki_client::{Client, Informer, Leadership, ListOptions, Store, Term};
use kontiki_transfer::{Report, state::Saved};
use tokio::sync::watch;

use crate::nodes::Nodes;

#[derive(Clone)]
pub struct Context {
    /// A client whose writes are rejected once the term has ended.
    pub client: Client,
    pub nodes: Nodes,
    /// The cache of PersistentVolumes. It includes all writes of earlier terms.
    pub volumes: Store<PersistentVolume>,
    /// The term's tasks, which are told to stop when the term ends.
    pub tasks: Tasks,
    /// Returns the generation of the store, once the cluster version allows it to be recorded.
    pub generation: Arc<dyn Fn() -> Option<u64> + Send + Sync>,
}

#[async_trait]
pub trait Backups: Send + Sync {
    /// Restores a volume's image on a node. Returns the number of bytes that were zeroed because
    /// the backup is damaged, which is allowed only if the volume accepts damage.
    async fn restore(
        &self,
        cx: &Context,
        node: &str,
        volume: &PersistentVolume,
        from: &Saved,
        report: Report<'_>,
    ) -> Result<u64>;
}

#[derive(Clone)]
pub struct Leader {
    client: Client,
    nodes: Nodes,
    ready: watch::Receiver<bool>,
    store: kontiki_raft::Store,
    tasks: Tasks,
}

impl Leader {
    pub fn new(
        api: &ApiServer,
        client: &Client,
        store: &kontiki_raft::Store,
        tasks: &Tasks,
    ) -> Leader {
        Leader {
            client: client.clone(),
            nodes: Nodes::new(api.state()),
            ready: api.ready(),
            store: store.clone(),
            tasks: tasks.clone(),
        }
    }

    /// Returns a client without a write fence.
    pub fn client(&self) -> Client {
        self.client.clone()
    }

    /// Runs `work` during each leadership term, once the cluster version allows it, and cancels it
    /// when the term ends. Returns when the server stops.
    pub async fn run<F: Future<Output = ()> + Send>(
        &self,
        name: &'static str,
        work: impl Fn(Context) -> F + Send + Sync,
    ) {
        let work = &work;
        let leadership = Leadership::new(name, self.client(), self.store.fence());
        leadership
            .each_term(&self.tasks, |term| async move { work(self.context(term).await).await })
            .await;
    }

    async fn context(&self, term: Term) -> Context {
        let _ = self.ready.clone().wait_for(|is_ready| *is_ready).await;
        self.store.wait_cluster_version(Feature::VolumeData.since()).await;
        // A child group is cancelled with its parent, but the parent does not wait for it. So a
        // transfer delays neither the next term nor the shutdown.
        let tasks = term.tasks.child();
        let options = ListOptions::default();
        let volumes = Informer::start::<PersistentVolume>(self.client(), options, &tasks);
        volumes.synced().await;
        let store = self.store.clone();
        let generation = Arc::new(move || {
            Feature::BackupRetention
                .is_allowed_by(store.cluster_version())
                .then(|| store.generation())
        });
        Context { client: term.client, nodes: self.nodes.clone(), volumes, tasks, generation }
    }
}
