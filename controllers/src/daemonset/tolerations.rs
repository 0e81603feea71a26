//! Taints that pods of every DaemonSet tolerate, so that they run on nodes with problems.

use std::sync::LazyLock;

use k8s_openapi::api::core::v1::{PodSpec, Toleration};

/// Key and effect of each taint.
const TOLERATED: [(&str, &str); 6] = [
    ("node.kubernetes.io/not-ready", "NoExecute"),
    ("node.kubernetes.io/unreachable", "NoExecute"),
    ("node.kubernetes.io/disk-pressure", "NoSchedule"),
    ("node.kubernetes.io/memory-pressure", "NoSchedule"),
    ("node.kubernetes.io/pid-pressure", "NoSchedule"),
    ("node.kubernetes.io/unschedulable", "NoSchedule"),
];
/// Tolerated as well by pods in the network of the host.
const NETWORK_UNAVAILABLE: (&str, &str) = ("node.kubernetes.io/network-unavailable", "NoSchedule");

static ALL: LazyLock<Vec<Toleration>> = LazyLock::new(|| {
    let taints = TOLERATED.into_iter().chain([NETWORK_UNAVAILABLE]);
    let tolerations = taints.map(|(key, effect)| Toleration {
        key: Some(key.to_owned()),
        operator: Some("Exists".to_owned()),
        effect: Some(effect.to_owned()),
        ..Toleration::default()
    });
    tolerations.collect()
});

/// The tolerations that pods with this spec get.
pub(super) fn for_spec(spec: &PodSpec) -> &'static [Toleration] {
    let host_network = spec.host_network == Some(true);
    if host_network { &ALL } else { &ALL[..TOLERATED.len()] }
}

/// Adds the tolerations to a pod. They replace those that differ only in `tolerationSeconds`.
pub(super) fn add(spec: &mut PodSpec) {
    for added in for_spec(spec) {
        let present = spec.tolerations.get_or_insert_default();
        let mut same = present.iter_mut().filter(|known| is_same(known, added)).peekable();
        if same.peek().is_none() {
            present.push(added.clone());
        } else {
            same.for_each(|known| known.clone_from(added));
        }
    }
}

fn is_same(a: &Toleration, b: &Toleration) -> bool {
    let without_time = |one: &Toleration| {
        let text = |field: &Option<String>| field.clone().unwrap_or_default();
        [&one.key, &one.operator, &one.value, &one.effect].map(text)
    };
    without_time(a) == without_time(b)
}
