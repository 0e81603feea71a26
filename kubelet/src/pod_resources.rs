//! Tells monitoring agents on this node which pod has which devices, CPUs and memory, on the socket
//! `pod-resources/kubelet.sock`.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{Container, Pod};
use kontiki_api::Object;
use kontiki_kubelet_core::{
    PodWorkers, grpc,
    spec::{PodExt, is_sidecar, is_terminal},
};
use kontiki_kubelet_devices::DeviceOfResource;
use kontiki_plugins::{
    device_plugin::{NumaNode, TopologyInfo},
    pod_resources::{
        AllocatableResourcesRequest, AllocatableResourcesResponse, ContainerDevices,
        ContainerMemory, ContainerResources, GetPodResourcesRequest, GetPodResourcesResponse,
        ListPodResourcesRequest, ListPodResourcesResponse, PodResources,
        pod_resources_lister_server::{PodResourcesLister, PodResourcesListerServer},
    },
};
use tonic::{Request, Response, Status, transport::Server};

use crate::{
    node::{context::Context, pinning::topology::Ids},
    resources::Amounts,
};

/// Serves until the task is stopped.
pub async fn serve(context: Arc<Context>) {
    let socket = context.volumes.plugin_root().join("pod-resources/kubelet.sock");
    let service = PodResourcesListerServer::new(Lister(context));
    grpc::serve(&socket, || Server::builder().add_service(service.clone())).await;
}

#[derive(Clone)]
struct Lister(Arc<Context>);

impl Lister {
    fn pod(&self, pod: &Pod) -> PodResources {
        let sidecars = pod.init_containers().iter().filter(|init| is_sidecar(init));
        let containers = sidecars.chain(&pod.pod_spec().containers);
        PodResources {
            name: pod.name().to_owned(),
            namespace: pod.namespace().to_owned(),
            containers: containers.map(|container| self.container(pod, container)).collect(),
        }
    }

    fn container(&self, pod: &Pod, container: &Container) -> ContainerResources {
        let devices = self.0.devices.for_container(pod.uid(), &container.name);
        let pinned = self.0.pinning.for_pod(pod.uid());
        let cpus = pinned.cpus.get(&container.name).into_iter().flatten();
        let block = pinned.memory.get(&container.name);
        ContainerResources {
            cpu_ids: cpus.copied().map(i64::from).collect(),
            memory: block.map(|block| memory(&block.nodes, &block.sizes)).unwrap_or_default(),
            name: container.name.clone(),
            devices: devices.into_iter().flat_map(entries).collect(),
            dynamic_resources: self.0.claims.for_container(pod, container),
        }
    }
}

/// One entry for each resource.
fn memory(nodes: &Ids, sizes: &Amounts) -> Vec<ContainerMemory> {
    let nodes: Vec<NumaNode> = nodes.iter().map(|id| NumaNode { id: i64::from(*id) }).collect();
    let entry = |(name, size): (&String, &i64)| ContainerMemory {
        memory_type: name.clone(),
        size: size.unsigned_abs(),
        topology: Some(TopologyInfo { nodes: nodes.clone() }),
    };
    sizes.iter().filter(|(_, size)| **size > 0).map(entry).collect()
}

/// One entry for each NUMA node of a device, as in Kubernetes.
fn entries((resource, id, nodes): DeviceOfResource) -> Vec<ContainerDevices> {
    let on = |node: Option<i64>| ContainerDevices {
        resource_name: resource.clone(),
        device_ids: vec![id.clone()],
        topology: node.map(|id| TopologyInfo { nodes: vec![NumaNode { id }] }),
    };
    if nodes.is_empty() { vec![on(None)] } else { nodes.into_iter().map(Some).map(on).collect() }
}

#[tonic::async_trait]
impl PodResourcesLister for Lister {
    async fn list(
        &self,
        _: Request<ListPodResourcesRequest>,
    ) -> Result<Response<ListPodResourcesResponse>, Status> {
        let pods = self.0.workers.pods();
        let active = pods.iter().filter(|pod| !is_terminal(pod.phase()));
        let pod_resources = active.map(|pod| self.pod(pod)).collect();
        Ok(Response::new(ListPodResourcesResponse { pod_resources }))
    }

    async fn get_allocatable_resources(
        &self,
        _: Request<AllocatableResourcesRequest>,
    ) -> Result<Response<AllocatableResourcesResponse>, Status> {
        let devices = self.0.devices.healthy().into_iter().flat_map(entries).collect();
        let cpus = self.0.options.cpu_manager.iter().flat_map(|policy| policy.allocatable());
        let cpu_ids = cpus.map(i64::from).collect();
        let nodes = self.0.options.memory_manager.iter().flat_map(|policy| &policy.allocatable);
        let memory = nodes.flat_map(|(node, sizes)| memory(&[*node].into(), sizes)).collect();
        Ok(Response::new(AllocatableResourcesResponse { devices, cpu_ids, memory }))
    }

    async fn get(
        &self,
        request: Request<GetPodResourcesRequest>,
    ) -> Result<Response<GetPodResourcesResponse>, Status> {
        let GetPodResourcesRequest { pod_name, pod_namespace } = request.into_inner();
        let pod = self.0.workers.newest_pod(&pod_namespace, &pod_name).ok_or_else(|| {
            Status::unknown(format!("pod {pod_name} in namespace {pod_namespace} not found"))
        })?;
        let pod_resources = Some(self.pod(&pod));
        Ok(Response::new(GetPodResourcesResponse { pod_resources }))
    }
}
