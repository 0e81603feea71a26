//! What the node's network prepares for a pod before its containers start.

use std::{fmt, net::IpAddr, sync::Arc};

use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Pod;

/// The end of a preparation, or why the pod must not start yet.
type Prepared = BoxFuture<'static, Result<(), &'static str>>;
type Prepare = dyn Fn(&Pod, &[IpAddr]) -> Prepared + Send + Sync;

/// Prepares the network for the addresses of a pod, which are known here before the API has them.
/// The default prepares nothing.
#[derive(Clone, Default)]
pub struct PodNetwork(Option<Arc<Prepare>>);

impl PodNetwork {
    /// Calls `prepare` for each pod with an address of its own. Its containers start when the
    /// returned future has succeeded, which must not take long.
    pub fn new(
        prepare: impl Fn(&Pod, &[IpAddr]) -> Prepared + Send + Sync + 'static,
    ) -> PodNetwork {
        PodNetwork(Some(Arc::new(prepare)))
    }

    /// Begins to prepare, and returns what to wait for.
    pub(crate) fn prepare(&self, pod: &Pod, addresses: &[IpAddr]) -> Prepared {
        match &self.0 {
            Some(prepare) if !addresses.is_empty() => prepare(pod, addresses),
            _ => Box::pin(std::future::ready(Ok(()))),
        }
    }
}

impl fmt::Debug for PodNetwork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("PodNetwork").field(&self.0.is_some()).finish()
    }
}
