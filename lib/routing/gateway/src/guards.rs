//! The annotations that restrict access to a route.

use std::{collections::BTreeMap, sync::Arc};

use kontiki_annotations::guards;
use kontiki_api::Object;
use kontiki_routing::access::Access;

use crate::{
    attachment,
    cluster::Cluster,
    gateways::{Gateways, Readable},
    problem::{Problem, Reason},
    types::{Gateway, Route, RouteKind},
};

/// Returns the restrictions of a route, or the problem that makes the route reject all clients.
pub(crate) fn read(route: &dyn Route) -> Result<Option<Arc<Access>>, Problem> {
    let access = guards::read(route.kind().name(), route.meta());
    if !matches!(route.kind(), RouteKind::Http | RouteKind::Grpc) && access != Ok(None) {
        let message =
            "only HTTPRoutes and GRPCRoutes can restrict access, so all clients are refused";
        return Err(Reason::UnsupportedValue.with(message));
    }
    access.map_err(|message| Reason::UnsupportedValue.with(message))
}

/// Returns the problem of a GatewayClass, Gateway or ListenerSet with an annotation that may
/// restrict access. Only routes enforce such annotations.
pub(crate) fn misplaced<T: Object>(object: &T) -> Option<Problem> {
    misplaced_among(object.metadata().annotations.as_ref()?, object)
}

/// Like [`misplaced`], but also looks at the annotations for the Gateway's Service.
pub(crate) fn misplaced_on_gateway(gateway: &Gateway) -> Option<Problem> {
    misplaced(gateway)
        .or_else(|| misplaced_among(&gateway.spec.infrastructure.annotations, gateway))
}

fn misplaced_among<T: Object>(
    annotations: &BTreeMap<String, String>,
    owner: &T,
) -> Option<Problem> {
    let is_set = |value: &str| !matches!(value.trim(), "" | "false");
    let (key, _) =
        annotations.iter().find(|(key, value)| guards::is_guard(key) && is_set(value))?;
    Some(Reason::UnsupportedValue.with(format!(
        "annotation {key} of {} {} cannot be enforced, so all clients are refused; \
         remove it, and restrict access on the HTTPRoutes and GRPCRoutes",
        T::KIND,
        owner.name()
    )))
}

impl Gateways {
    /// Returns the Secrets and ConfigMaps that nodes need for the access rules of a route.
    pub fn readable_for(&self, route: &dyn Route, cluster: &dyn Cluster) -> Readable {
        let mut readable = Readable::default();
        let parents = attachment::parents(self, route, cluster);
        if parents.iter().any(|parent| parent.attachments.is_ok())
            && let Ok(Some(access)) = read(route)
        {
            readable.secrets.extend(access.secrets().cloned());
            readable.config_maps.extend(access.config_maps().cloned());
        }
        readable
    }
}
