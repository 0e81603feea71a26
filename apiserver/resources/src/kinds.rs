//! The built-in kinds: one file each, and the table that maps resources to strategies.
//!
//! Most strategies are a table of functions ([`hooks`]). Shared by several kinds:
//!
//! ```text
//! field, value        reading fields with their paths; changing JSON objects
//! validation          common checks, which append to a list of field errors
//! pod_spec            pods and pod templates: defaults, validation, warnings
//! pod_template_spec   kinds with a pod template and a selector
//! volume_source       volume sources of pods and PersistentVolumes
//! match_resources     what admission policies and webhooks apply to
//! webhook_client      the URL or Service of a webhook
//! resource_names      names in quotas, limits, requests
//! common_warnings     deprecated node labels, IP addresses in unusual forms
//! go_struct           values as upstream's error messages print them
//! ```

mod admission_policy;
mod api_service;
mod certificate_signing_request;
mod claim_template;
mod common_warnings;
mod conditions;
mod config_map;
mod controller_revision;
mod cron_job;
mod csi;
mod custom_resource_definition;
mod daemon_set;
mod deployment;
mod devices;
mod endpoint_slice;
mod endpoints;
mod event;
mod field;
mod flow_control;
mod go_struct;
mod hooks;
mod horizontal_pod_autoscaler;
mod ingress;
mod ingress_class;
mod job;
mod lease;
mod limit_range;
mod match_resources;
mod namespace;
mod network_policy;
mod node;
mod node_selector;
mod not_stored;
mod paths;
mod persistent_volume;
mod persistent_volume_claim;
mod pod;
mod pod_disruption_budget;
mod pod_spec;
mod pod_template;
mod pod_template_spec;
pub mod priority_class;
mod rbac;
mod replica_counts;
mod replica_set;
mod replication_controller;
mod resource_names;
mod resource_quota;
mod runtime_class;
mod secret;
mod service;
mod service_account;
mod service_cidr;
mod stateful_set;
mod storage_class;
mod tolerations;
mod validation;
mod value;
mod volume_source;
mod webhook_client;
mod webhook_configuration;

use kontiki_api::names;
use kontiki_features::Switches;

pub use self::{pod::qos::qos_class, tolerations::validate_toleration_lists};
use crate::strategy::Strategy;

const ADMISSION: &str = "admissionregistration.k8s.io";

/// Strategies by group and resource, in alphabetical order.
static STRATEGIES: &[(&str, &str, &dyn Strategy)] = &[
    ("", "bindings", &not_stored::STRATEGY),
    ("", "componentstatuses", &not_stored::STRATEGY),
    ("", "configmaps", &config_map::ConfigMapStrategy),
    ("", "endpoints", &endpoints::STRATEGY),
    ("", "events", &event::CORE_EVENTS),
    ("", "limitranges", &limit_range::STRATEGY),
    ("", "namespaces", &namespace::NamespaceStrategy),
    ("", "nodes", &node::NodeStrategy),
    ("", "persistentvolumeclaims", &persistent_volume_claim::STRATEGY),
    ("", "persistentvolumes", &persistent_volume::STRATEGY),
    ("", "pods", &pod::PodStrategy),
    ("", "podtemplates", &pod_template::STRATEGY),
    ("", "replicationcontrollers", &replication_controller::STRATEGY),
    ("", "resourcequotas", &resource_quota::STRATEGY),
    ("", "secrets", &secret::SecretStrategy),
    ("", "serviceaccounts", &service_account::ServiceAccountStrategy),
    ("", "services", &service::ServiceStrategy),
    (ADMISSION, "mutatingadmissionpolicies", &admission_policy::MUTATING),
    (ADMISSION, "mutatingadmissionpolicybindings", &admission_policy::MUTATING_BINDINGS),
    (ADMISSION, "mutatingwebhookconfigurations", &webhook_configuration::MUTATING),
    (ADMISSION, "validatingadmissionpolicies", &admission_policy::VALIDATING),
    (ADMISSION, "validatingadmissionpolicybindings", &admission_policy::VALIDATING_BINDINGS),
    (ADMISSION, "validatingwebhookconfigurations", &webhook_configuration::VALIDATING),
    ("apiextensions.k8s.io", "customresourcedefinitions", &custom_resource_definition::STRATEGY),
    ("apiregistration.k8s.io", "apiservices", &api_service::STRATEGY),
    ("apps", "controllerrevisions", &controller_revision::STRATEGY),
    ("apps", "daemonsets", &daemon_set::STRATEGY),
    ("apps", "deployments", &deployment::DeploymentStrategy),
    ("apps", "replicasets", &replica_set::STRATEGY),
    ("apps", "statefulsets", &stateful_set::STRATEGY),
    ("autoscaling", "horizontalpodautoscalers", &horizontal_pod_autoscaler::STRATEGY),
    ("batch", "cronjobs", &cron_job::STRATEGY),
    ("batch", "jobs", &job::STRATEGY),
    (
        "certificates.k8s.io",
        "certificatesigningrequests",
        &certificate_signing_request::CertificateSigningRequestStrategy,
    ),
    ("coordination.k8s.io", "leases", &lease::STRATEGY),
    ("discovery.k8s.io", "endpointslices", &endpoint_slice::EndpointSliceStrategy),
    ("events.k8s.io", "events", &event::EVENTS_V1),
    ("flowcontrol.apiserver.k8s.io", "flowschemas", &flow_control::FLOW_SCHEMAS),
    ("flowcontrol.apiserver.k8s.io", "prioritylevelconfigurations", &flow_control::PRIORITY_LEVELS),
    ("metrics.k8s.io", "nodes", &not_stored::STRATEGY),
    ("metrics.k8s.io", "pods", &not_stored::STRATEGY),
    ("networking.k8s.io", "ingressclasses", &ingress_class::STRATEGY),
    ("networking.k8s.io", "ingresses", &ingress::STRATEGY),
    ("networking.k8s.io", "ipaddresses", &service_cidr::IP_ADDRESSES),
    ("networking.k8s.io", "networkpolicies", &network_policy::STRATEGY),
    ("networking.k8s.io", "servicecidrs", &service_cidr::SERVICE_CIDRS),
    ("node.k8s.io", "runtimeclasses", &runtime_class::STRATEGY),
    ("policy", "poddisruptionbudgets", &pod_disruption_budget::STRATEGY),
    ("rbac.authorization.k8s.io", "clusterrolebindings", &rbac::CLUSTER_ROLE_BINDINGS),
    ("rbac.authorization.k8s.io", "clusterroles", &rbac::CLUSTER_ROLES),
    ("rbac.authorization.k8s.io", "rolebindings", &rbac::ROLE_BINDINGS),
    ("rbac.authorization.k8s.io", "roles", &rbac::ROLES),
    ("resource.k8s.io", "deviceclasses", &devices::DEVICE_CLASSES),
    ("resource.k8s.io", "resourceclaims", &devices::RESOURCE_CLAIMS),
    ("resource.k8s.io", "resourceclaimtemplates", &devices::RESOURCE_CLAIM_TEMPLATES),
    ("resource.k8s.io", "resourceslices", &devices::RESOURCE_SLICES),
    ("scheduling.k8s.io", "priorityclasses", &priority_class::STRATEGY),
    ("storage.k8s.io", "csidrivers", &csi::CSI_DRIVERS),
    ("storage.k8s.io", "csinodes", &csi::CSI_NODES),
    ("storage.k8s.io", "csistoragecapacities", &csi::CSI_STORAGE_CAPACITIES),
    ("storage.k8s.io", "storageclasses", &storage_class::STRATEGY),
    ("storage.k8s.io", "volumeattachments", &csi::VOLUME_ATTACHMENTS),
    ("storage.k8s.io", "volumeattributesclasses", &csi::VOLUME_ATTRIBUTES_CLASSES),
];

/// The strategy of resources without a row.
struct DefaultStrategy;

impl Strategy for DefaultStrategy {
    fn validate_name(&self, name: &str, prefix: bool) -> Vec<String> {
        validation::validate_name(names::dns1123_subdomain, name, prefix)
    }

    fn requires_qualified_finalizers(&self) -> bool {
        false
    }
}

/// Returns the strategy of a resource under these feature gates.
pub fn switched_strategy(
    group: &str,
    resource: &str,
    switches: &Switches,
) -> &'static dyn Strategy {
    match (group, resource) {
        ("apps", "statefulsets") if switches.stateful_set_max_unavailable => {
            &stateful_set::WITH_MAX_UNAVAILABLE
        }
        ("autoscaling", "horizontalpodautoscalers") if switches.scale_to_zero => {
            &horizontal_pod_autoscaler::WITH_SCALE_TO_ZERO
        }
        _ => strategy(group, resource),
    }
}

/// Returns the strategy of a resource under the default feature gates.
pub fn strategy(group: &str, resource: &str) -> &'static dyn Strategy {
    find(group, resource).unwrap_or(&DefaultStrategy)
}

fn find(group: &str, resource: &str) -> Option<&'static dyn Strategy> {
    let found = STRATEGIES.iter().find(|(g, r, _)| (*g, *r) == (group, resource));
    found.map(|(_, _, strategy)| *strategy)
}

#[cfg(test)]
mod tests;
