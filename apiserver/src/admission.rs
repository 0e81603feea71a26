//! Admission plugins: they may change or refuse an object before it is written.

mod access_checks;
mod administrators;
mod backup_hooks;
mod certificates;
mod chain;
mod conversion_gate;
mod default_ingress_class;
mod default_toleration_seconds;
mod device_access;
mod dns_address;
mod dns_settings;
mod images;
mod limit_ranger;
mod limited_resources;
mod match_resources;
mod mirror_pods;
mod namespace_lifecycle;
mod node_restriction;
mod optional;
mod owner_references;
mod placement;
mod pod_network;
mod pod_resize;
mod pod_security;
mod pod_topology_labels;
mod policies;
mod policy_params;
mod priority;
mod rbac_escalation;
mod registry;
mod review;
mod runtime_class;
mod server_tokens;
mod service_account;
pub(crate) mod storage;
mod taint_nodes_by_condition;
mod upgrade_orders;
mod volume_gate;
mod webhooks;

use std::sync::Arc;

pub use chain::Chain;
use futures::future::BoxFuture;
use kontiki_api::{Status, meta};
use kontiki_json::Value;
pub use node_restriction::is_allowed_label as is_allowed_node_label;
pub use registry::PluginError;
pub use upgrade_orders::UPGRADE_SECRET;

use crate::{
    cache::{Resource, object::Object},
    cluster_reader::ClusterReader,
    writer::Writer,
};

/// The operation of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    Create,
    Update,
    Delete,
    Connect,
}

impl Operation {
    /// The operation's name in admission rules.
    fn name(self) -> &'static str {
        match self {
            Operation::Create => "CREATE",
            Operation::Update => "UPDATE",
            Operation::Delete => "DELETE",
            Operation::Connect => "CONNECT",
        }
    }
}

/// The write that plugins decide on, as upstream's `admission.Attributes`.
pub struct Attributes<'a> {
    pub operation: Operation,
    pub resource: &'a Resource,
    /// The subresource; empty if the object itself is written.
    pub subresource: &'a str,
    /// The namespace; empty for cluster-scoped resources.
    pub namespace: &'a str,
    /// The name of the object.
    pub name: &'a str,
    /// The new object; null for a deletion.
    pub object: &'a mut Value,
    /// The current object, for an update or a deletion.
    pub old: Option<&'a Value>,
    /// The identity of the writer.
    pub writer: &'a Writer,
}

impl Attributes<'_> {
    /// Whether it is this operation on this resource, not on a subresource.
    pub fn is(&self, operation: Operation, group: &str, resource: &str) -> bool {
        self.operation == operation
            && self.subresource.is_empty()
            && self.resource.row.group == group
            && self.resource.row.resource == resource
    }

    /// Returns whether the request creates or updates this resource or subresource of the core
    /// group.
    fn writes_core(&self, resource: &str, subresource: &str) -> bool {
        self.subresource == subresource
            && matches!(self.operation, Operation::Create | Operation::Update)
            && self.resource.row.group.is_empty()
            && self.resource.row.resource == resource
    }

    async fn find_namespace(&self, cluster: ClusterReader<'_>) -> Result<Arc<Object>, Status> {
        let found = cluster.get_latest("", "namespaces", "", self.namespace).await?;
        found.ok_or_else(|| Status::not_found("", "namespaces", self.namespace))
    }

    /// Returns a 403 for this object. The message uses `generateName` if the object has no name
    /// yet.
    pub fn forbidden(&self, why: &str) -> Status {
        let row = &self.resource.row;
        let name =
            if self.name.is_empty() { meta::text(self.object, "generateName") } else { self.name };
        Status::forbidden(&row.group, &row.resource, name, why)
    }
}

pub trait Plugin: Send + Sync {
    /// Mutating admission: may change the object.
    fn mutate(
        &self,
        _cluster: ClusterReader<'_>,
        _attributes: &mut Attributes<'_>,
    ) -> impl Future<Output = Result<(), Status>> + Send {
        std::future::ready(Ok(()))
    }

    /// Validating admission: may refuse it.
    fn validate(
        &self,
        _cluster: ClusterReader<'_>,
        _attributes: &Attributes<'_>,
    ) -> impl Future<Output = Result<(), Status>> + Send {
        std::future::ready(Ok(()))
    }
}

/// A [`Plugin`] as a trait object.
///
/// `async_trait` is avoided because it adds lifetime bounds to each method. These bounds keep the
/// compiler from caching that the server is `Sync`, which costs two seconds of build time per
/// plugin.
trait DynPlugin: Send + Sync {
    fn mutate<'a>(
        &'a self,
        cluster: ClusterReader<'a>,
        attributes: &'a mut Attributes<'_>,
    ) -> BoxFuture<'a, Result<(), Status>>;

    fn validate<'a>(
        &'a self,
        cluster: ClusterReader<'a>,
        attributes: &'a Attributes<'_>,
    ) -> BoxFuture<'a, Result<(), Status>>;
}

impl<P: Plugin> DynPlugin for P {
    fn mutate<'a>(
        &'a self,
        cluster: ClusterReader<'a>,
        attributes: &'a mut Attributes<'_>,
    ) -> BoxFuture<'a, Result<(), Status>> {
        Box::pin(Plugin::mutate(self, cluster, attributes))
    }

    fn validate<'a>(
        &'a self,
        cluster: ClusterReader<'a>,
        attributes: &'a Attributes<'_>,
    ) -> BoxFuture<'a, Result<(), Status>> {
        Box::pin(Plugin::validate(self, cluster, attributes))
    }
}

/// Returns the name of the newest cluster-scoped object that an annotation in `marks` marks as the
/// default. Ties are broken by name.
fn newest_default(
    cluster: ClusterReader<'_>,
    group: &str,
    resource: &str,
    marks: &[&str],
) -> Option<String> {
    let objects = cluster.caches.in_namespace(group, resource, "");
    let marked = objects
        .iter()
        .map(|object| object.value())
        .filter(|object| marks.iter().any(|mark| meta::annotation(object, mark) == Some("true")));
    let born = |object: &Value| meta::text(object, "creationTimestamp").to_owned();
    let name = |object: &Value| meta::name(object).to_owned();
    marked
        .map(|object| (std::cmp::Reverse(born(&object)), name(&object)))
        .min()
        .map(|(_, name)| name)
}
