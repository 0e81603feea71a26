//! The annotations of Gateway API routes: those that restrict an Ingress, and the switch for buffering.

use std::sync::Arc;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kontiki_routing::access::Access;

pub use crate::reader::is_guard;
use crate::{access, catalog, foreign, reader::Reader, settings};

/// Whether an annotation can change how a route is served.
pub fn is_read(key: &str) -> bool {
    is_guard(key)
        || foreign::may_restrict(key)
        || key == foreign::ACCEPT
        || key.ends_with("/proxy-request-buffering")
}

/// Whether a route's pods are told the length of each body.
pub fn buffers_requests(route: &ObjectMeta) -> bool {
    settings::buffers_requests(&mut Reader::for_object(route))
}

/// Parses a route's access rules, if it has any. On an error the rules cannot be enforced, so the
/// caller must reject all requests.
pub fn read(kind: &str, route: &ObjectMeta) -> Result<Option<Arc<Access>>, String> {
    if let Some(restriction) = foreign::on_object(route).first() {
        return Err(restriction.problem(None).message);
    }
    if route.annotations.as_ref().is_none_or(|all| !all.keys().any(|key| is_guard(key))) {
        return Ok(None);
    }
    let mut reader = Reader::for_route(route);
    for name in reader.names() {
        let is_foreign = ["auth-tls-", "enable-", "limit-rate", "proxy-ssl-"]
            .iter()
            .any(|start| name.starts_with(start));
        if is_foreign || name.ends_with("-snippet") && name != "auth-snippet" {
            reader.close(name, "it is only for Ingresses");
        } else if catalog::support(name).is_none() {
            // The route is closed because it gets no Events: its owner would otherwise never learn
            // that the annotation has no effect.
            reader.refuse(name, "it is unknown and may restrict access");
        }
    }
    reader.check_support();
    let mut access = access::read(&mut reader);
    if reader.is_closed {
        let messages: Vec<String> =
            reader.problems.into_iter().map(|problem| problem.message).collect();
        return Err(messages.join(". "));
    }
    // The route must not share rate limit counters with an Ingress of the same name.
    if let Some(limits) = &mut access.limits {
        limits.zone.name.insert_str(0, &format!("{kind}/"));
    }
    Ok((access != Access::default()).then(|| Arc::new(access)))
}
