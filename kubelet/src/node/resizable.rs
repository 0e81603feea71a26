//! Resizes that the policies of a node rule out. Pure.

use k8s_openapi::api::core::v1::Pod;
use kontiki_kubelet_core::spec::PodExt;

use crate::{
    options::Options,
    pod::resize::restarts_for,
    resources::{Resources, memory, millicpu, qos_class, requests},
};

/// Why a pod can never change from its `allocated` to its `desired` resources on this node, if so.
pub fn obstacle(options: &Options, allocated: &Pod, desired: &Pod) -> Option<&'static str> {
    let changed = |get: fn(&Resources) -> Option<i64>| {
        let [old, new] = [allocated, desired]
            .map(|pod| pod.init_containers().iter().chain(&pod.pod_spec().containers));
        old.zip(new).filter(move |(old, new)| get(&requests(old)) != get(&requests(new)))
    };
    let swap = options.swap_behavior;
    if changed(memory).any(|(old, new)| {
        !restarts_for(new, "memory") && (swap.allows(allocated, old) || swap.allows(desired, new))
    }) {
        Some("In-place resize of containers with swap is not supported.")
    } else if qos_class(desired) != "Guaranteed" {
        None
    } else if options.cpu_manager.is_some() && changed(millicpu).next().is_some() {
        Some("Resize is infeasible for Guaranteed Pods alongside CPU Manager policy \"static\"")
    } else if options.memory_manager.is_some() && changed(memory).next().is_some() {
        Some("Resize is infeasible for Guaranteed Pods alongside Memory Manager policy \"Static\"")
    } else {
        None
    }
}
