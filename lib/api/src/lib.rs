//! The Kubernetes API machinery that all crates share: pure functions without I/O, clock or
//! threads.
//!
//! ```text
//! catalogue        API resources with their names, verbs and subresources
//! cluster_version  what each cluster version allows
//! schema           types, fields and defaults of all kinds
//! meta             metadata of objects as JSON values
//! typed, slim      objects as Rust structs; pods with only the fields that control loops use
//! cron, duration   schedules of CronJobs, durations; age has kubectl's format
//! names, field     validation of names, and field errors
//! status           metav1.Status, the body of error responses
//! selector, taints label, field and node selectors; tolerations
//! quantity, quota  resource quantities and quotas; resource_usage
//! default_class    the annotations of default StorageClasses and IngressClasses
//! dns_service      the Service of the built-in DNS, and what replaces it
//! fencing          names of the contract between kubelets and controllers for fencing
//! load_balancer    names of the contract between controllers and nodes for load balancers
//! local_volumes    names of the contract between controllers, scheduler and kubelets
//! replicated_volumes  the same for volumes with two copies
//! ingress          names of the contract between API servers, controllers and workers that serve Ingress
//! pod_network      modes of the pod network, and names of the contract between servers and nodes
//! jsonpath         paths into objects, as kubectl writes them
//! patch            JSON patch, merge patch, strategic merge patch
//! managed_fields   server-side apply, based on fieldpath (structured merge and diff)
//! yaml             YAML documents as JSON values
//! ```

pub mod account_token;
pub mod age;
pub mod catalogue;
pub mod cluster_version;
pub mod cron;
pub mod default_class;
pub mod dns_service;
pub mod drain;
pub mod duration;
pub mod fencing;
pub mod field;
pub mod fieldpath;
pub mod generation;
pub mod import;
pub mod ingress;
pub mod int_or_string;
pub mod jsonpath;
pub mod load_balancer;
pub mod local_volumes;
pub mod managed_fields;
pub mod meta;
pub mod names;
mod object_meta;
pub mod patch;
pub mod pod_network;
pub mod pod_references;
pub mod quantity;
pub mod quota;
pub mod replicated_volumes;
pub mod resource_usage;
pub mod schema;
pub mod selector;
pub mod slim;
pub mod status;
pub mod taints;
pub mod time;
pub mod typed;
pub mod user;
pub mod yaml;

pub use catalogue::Catalogue;
pub use k8s_openapi;
pub use pod_references::PodReferences;
pub use status::Status;
pub use typed::Object;

/// The Kubernetes version that is implemented.
pub const KUBERNETES_VERSION: &str = "v1.36.2";

/// The version that servers and nodes report: the Kubernetes version, then that of Kontiki.
pub const GIT_VERSION: &str = concat!("v1.36.2+kontiki-", env!("CARGO_PKG_VERSION"));

/// The route of the feed, by which nodes follow the cluster. Responses are long-lived, like
/// watches.
pub const FEED_PATH: &str = "/kontiki/v1/feed";

#[cfg(test)]
mod tests {
    #[test]
    fn git_version_starts_with_the_kubernetes_version() {
        let rest = super::GIT_VERSION.strip_prefix(super::KUBERNETES_VERSION);
        assert!(rest.is_some_and(|kontiki_version| kontiki_version.starts_with("+kontiki-")));
    }
}
