//! Callbacks into the node's network that run before a pod's containers start and before they stop.

use std::{
    fmt,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::{ContainerPort, Pod};

use crate::volumes::ReservePorts;

/// A future that resolves when the network is prepared, or fails with the reason why the pod must
/// not start yet.
type Prepared = BoxFuture<'static, Result<(), &'static str>>;
type Prepare = dyn Fn(&Pod, &[IpAddr]) -> Prepared + Send + Sync;
type AwaitServices = dyn Fn(&Pod) -> Prepared + Send + Sync;
/// Ports with a `hostPort`, each with an address of its pod.
type HostPorts = Vec<(IpAddr, ContainerPort)>;
type Forwarded = BoxFuture<'static, Result<(), String>>;
type Forward = dyn Fn(HostPorts) -> Forwarded + Send + Sync;
type Withdraw = dyn Fn(&Arc<Pod>) -> Option<Withdrawn> + Send + Sync;

/// What the stop signal of a pod behind a Service waits for.
pub struct Withdrawn {
    /// Yields the pod's endpoints once no node sends them new connections.
    pub confirmed: BoxFuture<'static, Vec<SocketAddr>>,
    /// Ends the wait, both for the confirmation and for the connections that exist.
    pub patience: BoxFuture<'static, ()>,
    /// The time after which `patience` ends if no other node is behind.
    pub usual_limit: Duration,
}

/// Prepares the network for a pod's addresses, which the kubelet knows before the API does. The
/// default prepares nothing, and leaves host ports to CNI.
#[derive(Clone, Default)]
pub struct PodNetwork {
    prepare: Option<Arc<Prepare>>,
    await_services: Option<Arc<AwaitServices>>,
    forward: Option<Arc<Forward>>,
    withdraw: Option<Arc<Withdraw>>,
    reserve_copy_ports: Option<ReservePorts>,
}

impl PodNetwork {
    /// Sets the callback that runs for each pod with its own IP address. The pod's containers start
    /// only after the callback's future succeeds, so it must finish quickly.
    pub fn new(
        prepare: impl Fn(&Pod, &[IpAddr]) -> Prepared + Send + Sync + 'static,
    ) -> PodNetwork {
        PodNetwork { prepare: Some(Arc::new(prepare)), ..PodNetwork::default() }
    }

    /// Sets the callback that waits until the node knows the Services that are older than a pod.
    pub fn with_services(
        self,
        wait: impl Fn(&Pod) -> Prepared + Send + Sync + 'static,
    ) -> PodNetwork {
        PodNetwork { await_services: Some(Arc::new(wait)), ..self }
    }

    /// Sets the callback that receives the host ports of all pods whenever they may have changed.
    pub fn with_host_ports(
        self,
        forward: impl Fn(HostPorts) -> Forwarded + Send + Sync + 'static,
    ) -> PodNetwork {
        PodNetwork { forward: Some(Arc::new(forward)), ..self }
    }

    /// Sets the callback for pods that leave their Services. It returns `None` for a pod
    /// whose stop signal need not wait.
    pub fn with_withdrawal(
        self,
        withdraw: impl Fn(&Arc<Pod>) -> Option<Withdrawn> + Send + Sync + 'static,
    ) -> PodNetwork {
        PodNetwork { withdraw: Some(Arc::new(withdraw)), ..self }
    }

    /// Sets the callback that runs before a copy of a replicated volume connects.
    pub fn with_copy_ports(
        self,
        reserve: impl Fn() -> Forwarded + Send + Sync + 'static,
    ) -> PodNetwork {
        PodNetwork { reserve_copy_ports: Some(Arc::new(reserve)), ..self }
    }

    pub(crate) fn copy_port_reservation(&self) -> ReservePorts {
        let nothing = || -> Forwarded { Box::pin(std::future::ready(Ok(()))) };
        self.reserve_copy_ports.clone().unwrap_or_else(|| Arc::new(nothing))
    }

    pub(crate) fn withdrawn(&self, pod: &Arc<Pod>) -> Option<Withdrawn> {
        self.withdraw.as_ref().and_then(|withdraw| withdraw(pod))
    }

    /// Waits for the Services that belong in a pod's environment variables.
    pub(crate) async fn await_services(&self, pod: &Pod) -> Result<(), &'static str> {
        match &self.await_services {
            Some(wait) => wait(pod).await,
            None => Ok(()),
        }
    }

    pub(crate) fn forwards_host_ports(&self) -> bool {
        self.forward.is_some()
    }

    pub(crate) async fn set_host_ports(&self, ports: HostPorts) -> Result<(), String> {
        match &self.forward {
            Some(forward) => forward(ports).await,
            None => Ok(()),
        }
    }

    /// Starts preparing the network for a pod's addresses. Returns a future for the result.
    pub(crate) fn prepare(&self, pod: &Pod, addresses: &[IpAddr]) -> Prepared {
        match &self.prepare {
            Some(prepare) if !addresses.is_empty() => prepare(pod, addresses),
            _ => Box::pin(std::future::ready(Ok(()))),
        }
    }
}

impl fmt::Debug for PodNetwork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("PodNetwork").field(&self.prepare.is_some()).finish()
    }
}
