//! The table of the kinds that controllers cache.
//!
//! A kind is one row of one of three lists, by how much of its objects is kept:
//!
//! - `typed`: a Rust struct. The columns are kind, struct and field of [`ClusterCache`].
//! - `partial`: the named fields, as JSON ([`PartialObject`]). Saves the compile time of a struct.
//! - `metadata`: owners, finalizers and versions, for the garbage collector.
//!
//! `keep FUNCTION` at the end of a row is called with every object to drop parts of it ([`Cached::keep`]).
//! Informers, the cache, change notifications and the tests' fake API server follow from the row.

use k8s_openapi::{
    api::{
        apps::v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet},
        autoscaling::v2::HorizontalPodAutoscaler,
        batch::v1::{CronJob, Job},
        coordination::v1::Lease,
        core::v1::{ConfigMap, Namespace, Node, ReplicationController, Service},
        discovery::v1::EndpointSlice,
        networking::v1::{Ingress, IngressClass},
    },
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use kontiki_api::Object;
use tokio::time::Instant;

use super::{
    CachedPod, CustomKinds, Delta, FailedPods, Fencing, Graph, IngressIndex, NodeHealth, Outages,
    PartialObject, PodIndex, Resource, ResourceClaimIndex, RevisionsSeen, ScalingHistory,
    Schedules, Table, Taints, Unreadable, VolumeIndex, custom_kinds, kept,
    partial_object::PartialKind,
};

/// A kind whose objects are kept in a table of the cache.
pub trait Cached: Object {
    /// Its row.
    const CACHED_KIND: Kind;
    fn table(cache: &ClusterCache) -> &Table<Self>;
    /// Its table, to be changed.
    fn table_mut(cache: &mut ClusterCache) -> &mut Table<Self>;
    /// Wraps a change of one object.
    fn change<'a>(delta: Delta<'a, Self>) -> Change<'a>;
    /// Drops the parts of the object that are not cached. Returns false if only its metadata is to
    /// be cached.
    fn keep(&mut self) -> bool {
        true
    }
}

/// A visitor that is called with the Rust type of a kind, as given in the table of kinds.
pub trait KindVisitor {
    /// The kind is typed or partial.
    fn object<T: Cached>(&mut self);
    /// Only metadata of the kind is kept.
    fn metadata(&mut self, kind: Kind);
}

macro_rules! kinds {
(
typed { $($typed:ident $type:ty, $typed_table:ident $(, keep $keep_typed:path)?;)* }
partial { $(
$partial:ident $partial_group:literal $partial_version:literal
$partial_plural:literal $partial_namespaced:literal,
$partial_table:ident [$($field:literal)*] $(, keep $keep_partial:path)?;
)* }
metadata { $($other:ident $group:literal $version:literal $plural:literal $namespaced:literal;)* }
) => {
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
$($typed,)* $($partial,)* $($other,)*
Custom(&'static Resource),
}

impl Kind {
/// All built-in kinds.
pub const ALL: &'static [Kind] =
&[$(Kind::$typed,)* $(Kind::$partial,)* $(Kind::$other,)*];

/// How the API addresses it.
pub fn resource(self) -> Resource {
match self {
$(Kind::$typed => Resource::for_type::<$type>(),)*
$(Kind::$partial => Resource::for_type::<$partial>(),)*
$(Kind::$other => Resource {
group: $group.to_owned(),
version: $version.to_owned(),
plural: $plural.to_owned(),
kind: stringify!($other).to_owned(),
namespaced: $namespaced,
},)*
Kind::Custom(resource) => resource.clone(),
}
}

/// The built-in kind that an owner reference names, if it is one.
pub fn from_reference(api_version: &str, kind: &str) -> Option<Kind> {
let group = api_version.split_once('/').map_or("", |(group, _)| group);
match (group, kind) {
$((<$type as Object>::GROUP, stringify!($typed)) => Some(Kind::$typed),)*
$(($partial_group, stringify!($partial)) => Some(Kind::$partial),)*
$(($group, stringify!($other)) => Some(Kind::$other),)*
_ => None,
}
}

/// Whether its objects live in namespaces.
pub fn namespaced(self) -> bool {
match self {
$(Kind::$typed => <$type as Object>::NAMESPACED,)*
$(Kind::$partial => $partial_namespaced,)*
$(Kind::$other => $namespaced,)*
Kind::Custom(resource) => resource.namespaced,
}
}

/// Calls the visitor's method for this kind.
pub fn visit(self, visitor: &mut impl KindVisitor) {
match self {
$(Kind::$typed => visitor.object::<$type>(),)*
$(Kind::$partial => visitor.object::<$partial>(),)*
$(Kind::$other => visitor.metadata(self),)*
Kind::Custom(_) => visitor.metadata(self),
}
}
}

/// A change of one object.
#[derive(Debug)]
pub enum Change<'a> {
$($typed(Delta<'a, $type>),)*
$($partial(Delta<'a, $partial>),)*
/// An object of which only metadata is kept.
Metadata(Kind, Delta<'a, ObjectMeta>),
}

impl<'a> Change<'a> {
pub fn kind(&self) -> Kind {
match self {
$(Change::$typed(_) => Kind::$typed,)*
$(Change::$partial(_) => Kind::$partial,)*
Change::Metadata(kind, _) => *kind,
}
}

/// Its metadata before and after.
pub fn metadata(&self) -> Delta<'a, ObjectMeta> {
match self {
$(Change::$typed(delta) => delta.map(Object::metadata),)*
$(Change::$partial(delta) => delta.map(Object::metadata),)*
Change::Metadata(_, delta) => *delta,
}
}
}

/// Everything observed.
#[derive(Default)]
pub struct ClusterCache {
$(
#[doc = concat!("Objects of kind ", stringify!($typed), ".")]
pub $typed_table: Table<$type>,
)*
$(
#[doc = concat!("Objects of kind ", stringify!($partial), ".")]
pub $partial_table: Table<$partial>,
)*
/// Ownership between objects of all kinds.
pub graph: Graph,
            pub pod_index: PodIndex,
/// The kinds of custom resources.
pub custom_kinds: CustomKinds,
/// When each node last reported.
pub health: NodeHealth,
/// Which nodes are silent, and which of them were lost together.
pub outages: Outages,
/// When each node's taints were first seen.
pub taints: Taints,
/// What HorizontalPodAutoscalers did lately.
pub scaling: ScalingHistory,
/// When the schedules of CronJobs changed.
pub schedules: Schedules,
/// When failed pods of DaemonSets may be deleted.
pub failed_pods: FailedPods,
/// Objects that exist and cannot be decoded.
pub unreadable: Unreadable,
/// Which volumes, claims, pods and attachments belong together.
pub volume_index: VolumeIndex,
/// Which pods are fenced, and whether their nodes have stopped them.
pub fencing: Fencing,
/// Which pods use which claims of devices.
pub resource_claim_index: ResourceClaimIndex,
/// Which Ingresses claim the same paths.
pub ingress_index: IngressIndex,
/// When this process became the leader; `None` while it is not.
pub leading_since: Option<Instant>,
pub(super) revisions_seen: RevisionsSeen,
}

$(cached! { $typed $type, $typed_table $(, keep $keep_typed)? })*
$(cached! { $partial $partial, $partial_table $(, keep $keep_partial)? })*

/// Marker types, one for each kind of partial object.
mod partial_kinds {
$(
#[derive(Clone, Copy, Debug)]
pub struct $partial;
)*
}

$(
impl PartialKind for partial_kinds::$partial {
const GROUP: &'static str = $partial_group;
const VERSION: &'static str = $partial_version;
const KIND: &'static str = stringify!($partial);
const RESOURCE: &'static str = $partial_plural;
const NAMESPACED: bool = $partial_namespaced;
const FIELDS: &'static [&'static str] = &[$($field),*];
}

#[doc = concat!("The kept fields of objects of kind ", stringify!($partial), ".")]
pub type $partial = PartialObject<partial_kinds::$partial>;
)*
};
}

macro_rules! cached {
($kind:ident $type:ty, $table:ident $(, keep $keep:path)?) => {
impl Cached for $type {
const CACHED_KIND: Kind = Kind::$kind;
fn table(cache: &ClusterCache) -> &Table<Self> {
&cache.$table
}
fn table_mut(cache: &mut ClusterCache) -> &mut Table<Self> {
&mut cache.$table
}
fn change(delta: Delta<'_, Self>) -> Change<'_> {
Change::$kind(delta)
}
$(fn keep(&mut self) -> bool {
$keep(self)
})?
}
};
}

kinds! {
typed {
ConfigMap                  ConfigMap, config_maps, keep kept::keep_config_map;
CronJob                    CronJob, cron_jobs;
DaemonSet                  DaemonSet, daemon_sets;
Deployment                 Deployment, deployments;
EndpointSlice              EndpointSlice, endpoint_slices;
HorizontalPodAutoscaler    HorizontalPodAutoscaler, horizontal_pod_autoscalers;
Ingress                    Ingress, ingresses;
IngressClass               IngressClass, ingress_classes;
Job                        Job, jobs;
Lease                      Lease, leases, keep kept::keep_lease;
Namespace                  Namespace, namespaces;
Node                       Node, nodes;
Pod                        CachedPod, pods;
ReplicaSet                 ReplicaSet, replica_sets;
ReplicationController      ReplicationController, replication_controllers;
Service                    Service, services;
StatefulSet                StatefulSet, stateful_sets;
}
partial {
CertificateSigningRequest  "certificates.k8s.io" "v1" "certificatesigningrequests" false,
certificate_signing_requests ["spec" "status"];
ClusterRole                "rbac.authorization.k8s.io" "v1" "clusterroles" false,
cluster_roles ["rules" "aggregationRule"];
ControllerRevision         "apps" "v1" "controllerrevisions" true,
controller_revisions ["data" "revision"];
CSIDriver                  "storage.k8s.io" "v1" "csidrivers" false,
csi_drivers ["spec.attachRequired"];
CustomResourceDefinition   "apiextensions.k8s.io" "v1" "customresourcedefinitions" false,
custom_resource_definitions ["spec.group" "spec.scope" "spec.versions" "status.acceptedNames.kind"
"status.acceptedNames.plural" "status.conditions"], keep custom_kinds::keep_definition;
Endpoints                  "" "v1" "endpoints" true, endpoints ["subsets"];
IPAddress                  "networking.k8s.io" "v1" "ipaddresses" false,
ip_addresses ["spec"];
PersistentVolume           "" "v1" "persistentvolumes" false,
persistent_volumes ["spec" "status"];
PersistentVolumeClaim      "" "v1" "persistentvolumeclaims" true,
persistent_volume_claims ["spec" "status"];
PodDisruptionBudget        "policy" "v1" "poddisruptionbudgets" true,
pod_disruption_budgets ["spec" "status"];
ResourceClaim              "resource.k8s.io" "v1" "resourceclaims" true,
resource_claims ["spec" "status"];
ResourceClaimTemplate      "resource.k8s.io" "v1" "resourceclaimtemplates" true,
resource_claim_templates ["spec"];
ResourceQuota              "" "v1" "resourcequotas" true,
resource_quotas ["spec.scopes" "spec.scopeSelector" "status"];
ResourceSlice              "resource.k8s.io" "v1" "resourceslices" false,
resource_slices ["spec.driver" "spec.pool" "spec.devices"], keep kept::keep_resource_slice;
Secret                     "" "v1" "secrets" true,
secrets ["type" "data"], keep kept::keep_secret;
ServiceCIDR                "networking.k8s.io" "v1" "servicecidrs" false,
service_cidrs ["spec" "status"];
StorageClass               "storage.k8s.io" "v1" "storageclasses" false,
storage_classes ["allowedTopologies" "mountOptions" "parameters" "provisioner"
"reclaimPolicy" "volumeBindingMode"];
VolumeAttachment           "storage.k8s.io" "v1" "volumeattachments" false,
volume_attachments ["spec" "status"];
VolumeAttributesClass      "storage.k8s.io" "v1" "volumeattributesclasses" false,
volume_attributes_classes [];
}
metadata {
APIService                 "apiregistration.k8s.io" "v1" "apiservices" false;
ClusterRoleBinding         "rbac.authorization.k8s.io" "v1" "clusterrolebindings" false;
CSINode                    "storage.k8s.io" "v1" "csinodes" false;
CSIStorageCapacity         "storage.k8s.io" "v1" "csistoragecapacities" true;
DeviceClass                "resource.k8s.io" "v1" "deviceclasses" false;
FlowSchema                 "flowcontrol.apiserver.k8s.io" "v1" "flowschemas" false;
LimitRange                 "" "v1" "limitranges" true;
MutatingAdmissionPolicy "admissionregistration.k8s.io" "v1" "mutatingadmissionpolicies" false;
MutatingAdmissionPolicyBinding "admissionregistration.k8s.io" "v1" "mutatingadmissionpolicybindings" false;
MutatingWebhookConfiguration "admissionregistration.k8s.io" "v1" "mutatingwebhookconfigurations" false;
NetworkPolicy              "networking.k8s.io" "v1" "networkpolicies" true;
PodTemplate                "" "v1" "podtemplates" true;
PriorityClass              "scheduling.k8s.io" "v1" "priorityclasses" false;
PriorityLevelConfiguration "flowcontrol.apiserver.k8s.io" "v1" "prioritylevelconfigurations" false;
Role                       "rbac.authorization.k8s.io" "v1" "roles" true;
RoleBinding                "rbac.authorization.k8s.io" "v1" "rolebindings" true;
RuntimeClass               "node.k8s.io" "v1" "runtimeclasses" false;
ServiceAccount             "" "v1" "serviceaccounts" true;
ValidatingAdmissionPolicy "admissionregistration.k8s.io" "v1" "validatingadmissionpolicies" false;
ValidatingAdmissionPolicyBinding "admissionregistration.k8s.io" "v1" "validatingadmissionpolicybindings" false;
ValidatingWebhookConfiguration "admissionregistration.k8s.io" "v1" "validatingwebhookconfigurations" false;
}
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_those_of_the_api() {
        let paths = [
            Kind::Pod.resource().path("default", "web", Some("status")),
            Kind::Node.resource().path("", "n1", None),
            Kind::Deployment.resource().path("default", "", None),
            Kind::EndpointSlice.resource().path("", "", None),
        ];
        expect_test::expect![[r#"
/api/v1/namespaces/default/pods/web/status
/api/v1/nodes/n1
/apis/apps/v1/namespaces/default/deployments
/apis/discovery.k8s.io/v1/endpointslices"#]]
        .assert_eq(&paths.join("\n"));
    }

    #[test]
    fn garbage_collector_knows_all_that_can_have_an_owner() {
        let catalogue = kontiki_api::catalogue::Catalogue::builtin();
        let missing = catalogue.resources().iter().filter(|row| {
            // Events are exempt: they expire, and Kubernetes' garbage collector ignores them too.
            ["list", "watch", "delete"].iter().all(|verb| row.supports(None, verb))
                && row.resource != "events"
                && Kind::from_reference(&row.api_version(), &row.kind).is_none()
        });
        assert_eq!(missing.map(|row| row.kind.to_string()).collect::<Vec<_>>(), [""; 0]);
    }

    #[test]
    fn every_kind_is_found_by_a_reference_to_it() {
        for kind in Kind::ALL {
            let resource = kind.resource();
            let found = Kind::from_reference(&resource.api_version(), &resource.kind);
            assert_eq!(found, Some(*kind));
        }
    }
}
