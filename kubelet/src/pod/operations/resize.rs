//! Applies new resources to running containers and to their pod's cgroup.

use std::collections::BTreeMap;

use k8s_cri::v1 as cri;
use kontiki_api::Object;
use kontiki_base::errors::error_chain;
use kontiki_kubelet_core::{labels, spec::PodExt};

use super::{OperationContext, OperationResult};
use crate::{
    node::{
        cgroup_settings,
        cgroups::{self, Limits},
        container_resources,
    },
    pod::{
        lifecycle::Update,
        resize::{Allocation, POD_LEVEL},
    },
    resources::pod_level,
    runtime::Error,
};

/// Updates containers. The pod's limits are raised before and, if this is the
/// last step of a resize, lowered after that, because they must never be below those of its
/// containers.
pub(super) async fn resize(
    pod_context: &OperationContext,
    containers: &[Update],
    is_last: bool,
) -> OperationResult {
    let OperationContext { context, pod, .. } = pod_context;
    let failed = |message: String| OperationResult::Failed { reason: "ResizeError", message };
    let mut usage = BTreeMap::new();
    if containers.iter().any(|container| container.lowers_memory) {
        usage = match memory_usage(pod_context).await {
            Ok(usage) => usage,
            Err(error) => return failed(error.message().to_owned()),
        };
    }
    let of_pod = pod_level(pod).cloned().unwrap_or_default();
    let mut applied = Allocation::from([(POD_LEVEL.to_owned(), of_pod)]);
    if let Err(error) = cgroups::set_limits(context, pod, Limits::Raise).await {
        return failed(error_chain(&error));
    }
    for Update { name, id, lowers_memory } in containers {
        let Some(container) = pod.container(name) else { continue };
        let resources = container_resources::for_update(context, pod, &container);
        let limit = u64::try_from(resources.memory_limit_in_bytes).ok();
        let used = usage.get(id).filter(|_| *lowers_memory);
        if let (Some(limit), Some(used)) = (limit.filter(|limit| *limit > 0), used)
            && *used >= limit
        {
            return failed(format!(
                "cannot decrease memory limits: attempting to set container {name:?} memory limit \
                 ({limit}) below current usage ({used})"
            ));
        }
        let request = cri::UpdateContainerResourcesRequest {
            container_id: id.clone(),
            linux: Some(resources),
            ..cri::UpdateContainerResourcesRequest::default()
        };
        if let Err(error) = context.runtime.update_container_resources(request).await {
            return failed(error.message().to_owned());
        }
        applied.insert(name.clone(), container.resources.clone().unwrap_or_default());
    }
    if is_last {
        let limit =
            cgroup_settings::for_pod(pod).memory.and_then(|limit| u64::try_from(limit).ok());
        let used = cgroups::working_set(&context.cgroups().pod(pod));
        if let Some((limit, used)) = limit.zip(used).filter(|(limit, used)| used > limit) {
            return failed(format!(
                "cannot decrease memory limits: attempting to set pod memory limit ({limit}) below \
                 current usage ({used})"
            ));
        }
        if let Err(error) = cgroups::set_limits(context, pod, Limits::Exact).await {
            return failed(error_chain(&error));
        }
    }
    OperationResult::Resized { applied, is_last }
}

/// The memory that the pod's containers use, by id.
async fn memory_usage(pod_context: &OperationContext) -> Result<BTreeMap<String, u64>, Error> {
    let OperationContext { context, pod, .. } = pod_context;
    let uid = (labels::POD_UID.to_owned(), pod.uid().to_owned());
    let filter = cri::ContainerStatsFilter {
        label_selector: [uid].into(),
        ..cri::ContainerStatsFilter::default()
    };
    let request = cri::ListContainerStatsRequest { filter: Some(filter) };
    let stats = context.runtime.list_container_stats(request).await?.stats;
    let used = |one: cri::ContainerStats| {
        let memory = one.memory?;
        let used = memory.usage_bytes.filter(|used| used.value > 0).or(memory.working_set_bytes)?;
        Some((one.attributes?.id, used.value))
    };
    Ok(stats.into_iter().filter_map(used).collect())
}
