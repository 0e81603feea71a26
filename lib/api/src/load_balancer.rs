//! Names that controllers and nodes share for Services of type LoadBalancer.
//!
//! ```text
//! controller   takes a Service over with ADDRESSES_ANNOTATION, then writes its addresses
//! node         forwards packets to them; lists in PORTS_IN_USE_ANNOTATION what it cannot forward
//! ```

use std::{collections::BTreeSet, str::FromStr};

use k8s_openapi::api::core::v1::Service;

use crate::Object;

/// Annotation of a Service: where its addresses come from, [`FROM_NODES`] or [`FROM_POOL`]. Without
/// it, the Service's load balancer is another controller's.
pub const ADDRESSES_ANNOTATION: &str = "kontiki.dev/load-balancer";

/// The addresses are those of the nodes.
pub const FROM_NODES: &str = "nodes";

/// The addresses are the Service's own, from the configured pool.
pub const FROM_POOL: &str = "pool";

/// Annotation of a Node: ports of load balancers at which processes of the node itself listen, as in
/// `22/TCP,443/TCP`.
pub const PORTS_IN_USE_ANNOTATION: &str = "kontiki.dev/load-balancer-ports-in-use";

/// Upstream's finalizer of a Service with a load balancer.
pub const FINALIZER: &str = "service.kubernetes.io/load-balancer-cleanup";

/// Annotation of a Service: the older form of `spec.loadBalancerSourceRanges`, separated by commas.
pub const SOURCE_RANGES_ANNOTATION: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";

/// Returns the ranges of clients that a load balancer admits; none if it admits all. The annotation
/// counts only if the field is empty.
///
/// # Errors
///
/// Returns the first entry that is no range. The load balancer must then admit nobody.
pub fn source_ranges<Range: FromStr>(service: &Service) -> Result<Vec<Range>, &str> {
    let field = service.spec.iter().flat_map(|spec| &spec.load_balancer_source_ranges).flatten();
    let mut entries: Vec<&str> = field.map(String::as_str).collect();
    if entries.is_empty() {
        let annotation = service.annotation(SOURCE_RANGES_ANNOTATION).unwrap_or_default();
        entries.extend(annotation.trim().split_terminator(','));
    }
    entries.into_iter().map(|entry| entry.trim().parse().map_err(|_| entry)).collect()
}

/// A port as the annotation lists it.
#[must_use]
pub fn port_name(port: impl std::fmt::Display, protocol: Option<&str>) -> String {
    format!("{port}/{}", protocol.unwrap_or("TCP"))
}

/// The ports in the value of [`PORTS_IN_USE_ANNOTATION`].
#[must_use]
pub fn parse_ports(text: &str) -> BTreeSet<&str> {
    text.split(',').filter(|port| !port.is_empty()).collect()
}
