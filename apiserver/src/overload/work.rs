//! Tells the requests that finish work from those that begin it.

use kontiki_access::request_info::RequestInfo;
use kontiki_api::user::UserInfo;

/// The accounts with which an external controller manager creates or deletes pods.
const POD_CONTROLLERS: [&str; 10] = [
    "cronjob-controller",
    "daemon-set-controller",
    "device-taint-eviction-controller",
    "generic-garbage-collector",
    "job-controller",
    "node-controller",
    "pod-garbage-collector",
    "replicaset-controller",
    "replication-controller",
    "statefulset-controller",
];

/// Changes of workloads other than Jobs are left alone, because their controllers merge them, and
/// because scaling them down ends an overload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Work {
    OfNode,
    OfComponent,
    /// The scheduler gives a pod to a node.
    Binding,
    /// A client creates, deletes or evicts a pod.
    PodChange,
    /// A client creates a Job.
    NewJob,
    Event,
}

impl Work {
    /// Returns `None` for a request that is neither counted nor held.
    pub(crate) fn of(
        user: &UserInfo,
        info: &RequestInfo,
        patch_creates: impl FnOnce() -> bool,
    ) -> Option<Work> {
        if !info.is_resource || info.is_long_running() {
            return None;
        }
        let is_component = is_component(&user.name);
        match (info.verb, &*info.group, &*info.resource, &*info.subresource) {
            ("create" | "patch" | "update", "" | "events.k8s.io", "events", _) => Some(Work::Event),
            ("create", "", "pods", "binding") if is_component => Some(Work::Binding),
            // These take long because they are large, also on an idle server.
            ("list" | "deletecollection", ..) => None,
            _ if is_component => Some(Work::OfComponent),
            _ if user.node_name().is_some() => Some(Work::OfNode),
            ("create" | "delete", "", "pods", "" | "eviction") => Some(Work::PodChange),
            ("patch", "", "pods", "") => patch_creates().then_some(Work::PodChange),
            ("create", "batch", "jobs", "") => Some(Work::NewJob),
            ("patch", "batch", "jobs", "") => patch_creates().then_some(Work::NewJob),
            _ => None,
        }
    }
}

fn is_component(user: &str) -> bool {
    if let Some(account) = user.strip_prefix("system:serviceaccount:kube-system:") {
        return POD_CONTROLLERS.contains(&account);
    }
    matches!(user, "system:kube-controller-manager" | "system:kube-scheduler")
        || user.starts_with("system:kontiki:")
}
