//! State that all requests share: storage, caches, access policy.

use std::sync::Arc;

use jiff::Timestamp;
use kontiki_access::{
    audit,
    authn::Authenticator,
    authz::{Attributes, Authorizer, Decision},
    flowcontrol::FlowControl,
};
use kontiki_api::{Catalogue, Status};
use kontiki_base::{CancellationToken, ttl_cache::TtlCache};
use kontiki_raft::types::Revision;
use parking_lot::{Mutex, RwLock};
use tokio::sync::{Semaphore, watch};

use crate::{
    admission, aggregation,
    cache::{Caches, object::Object},
    cluster_reader::ClusterReader,
    conversion_webhooks::Converters,
    dial::Dialer,
    extension::DynExtension,
    node_usage::NodeUsages,
    options::Options,
    overload::Overload,
    quota::Quotas,
    rbac_compiler::Compiler,
    storage::Storage,
    streams::Streams,
    webhook_client::Network,
};

/// The state of one API server.
pub struct ServerState {
    pub options: Options,
    pub(crate) started: Timestamp,
    /// The resources of the API.
    pub catalogue: Arc<Catalogue>,
    /// API servers that have groups of their own.
    pub(crate) aggregated: aggregation::Servers,
    /// Opens connections to kubelets, pods and services.
    pub dialer: Arc<Dialer>,
    /// Upgraded connections: exec, attach, port-forward.
    pub streams: Streams,
    /// Cancelled when the server shuts down.
    pub shutdown: CancellationToken,
    /// Objects in the replicated store.
    pub storage: Arc<Storage>,
    pub caches: Arc<Caches>,
    pub authenticator: Authenticator,
    pub authorizer: Authorizer,
    /// The audit log, if there is one.
    pub audit: Option<Arc<audit::Log>>,
    /// The admission plugins in use.
    pub admission: admission::Chain,
    /// Converts custom resources between versions.
    pub(crate) converters: Arc<Converters>,
    /// Resource usage of the nodes, as their kubelets last said.
    pub(crate) node_usages: NodeUsages,
    /// Resource quotas that writes are charged to.
    pub(crate) quotas: Quotas,
    /// Compiles RBAC objects into the policy of `authorizer`.
    pub(crate) policy_compiler: Mutex<Compiler>,
    /// Changes when `authorizer` has a new policy.
    pub policy_compiled: watch::Sender<u64>,
    /// Endpoints that other crates add, by path prefix.
    pub extensions: RwLock<Vec<(String, Arc<dyn DynExtension>)>>,
    /// Whether caches are filled and the cluster is set up; until then only `/livez` succeeds.
    pub ready: watch::Sender<bool>,
    /// API priority and fairness. Without it, `mutating_inflight` and `inflight` limit requests.
    pub flow_control: Option<FlowControl>,
    pub(crate) overload: Arc<Overload>,
    /// The verb with which each caller was last allowed to impersonate.
    pub(crate) impersonation_verbs: TtlCache<&'static str>,
    /// Limits concurrent mutating requests; `None` is unlimited.
    pub mutating_inflight: Option<Arc<Semaphore>>,
    /// Limits concurrent read-only requests.
    pub inflight: Option<Arc<Semaphore>>,
}

impl ServerState {
    /// How webhooks are reached.
    pub(crate) fn network(&self) -> Network {
        Network { caches: self.caches.clone(), dialer: self.dialer.clone() }
    }

    /// Read access for admission.
    pub fn reader(&self) -> ClusterReader<'_> {
        ClusterReader {
            options: &self.options,
            caches: &self.caches,
            converters: &self.converters,
            storage: &self.storage,
            authorizer: &self.authorizer,
        }
    }

    /// What is needed to reach aggregated API servers.
    pub(crate) fn aggregation_network(&self) -> aggregation::Network<'_> {
        aggregation::Network { caches: &self.caches, dialer: &self.dialer, options: &self.options }
    }

    /// See [`ClusterReader::catch_up`].
    pub async fn catch_up(&self) -> Result<Revision, Status> {
        self.reader().catch_up().await
    }

    /// See [`ClusterReader::get_latest`].
    pub async fn get_latest(
        &self,
        group: &str,
        resource: &str,
        namespace: &str,
        name: &str,
    ) -> Result<Option<Arc<Object>>, Status> {
        self.reader().get_latest(group, resource, namespace, name).await
    }

    /// See [`ClusterReader::authorize`].
    pub async fn authorize(&self, attributes: &Attributes<'_>) -> Decision {
        self.reader().authorize(attributes).await
    }

    pub fn extension_for(&self, path: &str) -> Option<Arc<dyn DynExtension>> {
        let extensions = self.extensions.read();
        let found = extensions.iter().find(|(prefix, _)| path.starts_with(prefix.as_str()));
        found.map(|(_, extension)| extension.clone())
    }
}
