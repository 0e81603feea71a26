//! The Service `kube-dns`, which shows the built-in DNS to add-ons, and the Services that replace it.
//!
//! ```text
//! controller   creates it while no other Service has its address
//! API server   reserves no address for it, so that another DNS server can be installed at any time
//! worker       leaves the address to such a server
//! ```

use k8s_openapi::{api::core::v1::Service, apimachinery::pkg::apis::meta::v1::ObjectMeta};
use kontiki_json::Value;

use crate::{Object, meta};

pub const NAMESPACE: &str = "kube-system";
pub const NAME: &str = "kube-dns";
pub const PORT: i32 = 53;

/// Service proxies write no rules for a Service with this label.
pub const PROXY_NAME_LABEL: &str = "service.kubernetes.io/service-proxy-name";
/// The value of that label on the built-in Service, which has no endpoints.
pub const PROXY_NAME: &str = "kontiki-dns";

pub fn is_built_in(service: &Service) -> bool {
    [service.namespace(), service.name()] == [NAMESPACE, NAME]
        && proxy_name(&service.metadata) == Some(PROXY_NAME)
}

/// Like [`is_built_in`], for a Service as JSON.
pub fn is_built_in_value(service: &Value) -> bool {
    [meta::namespace(service), meta::name(service)] == [NAMESPACE, NAME]
        && service["metadata"]["labels"][PROXY_NAME_LABEL] == PROXY_NAME
}

/// Whether a Service that has the address of the built-in DNS takes its queries over.
pub fn replaces_built_in(service: &Service) -> bool {
    let mut ports = service.spec.iter().flat_map(|spec| spec.ports.iter().flatten());
    service.namespace() == NAMESPACE
        && proxy_name(&service.metadata).is_none()
        && ports.any(|port| port.port == PORT && port.protocol.as_deref() == Some("UDP"))
}

fn proxy_name(metadata: &ObjectMeta) -> Option<&str> {
    metadata.labels.as_ref()?.get(PROXY_NAME_LABEL).map(String::as_str)
}
