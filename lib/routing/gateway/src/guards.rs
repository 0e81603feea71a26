//! The annotations that restrict access to a route.

use std::sync::Arc;

use kontiki_annotations::guards;
use kontiki_routing::access::Access;

use crate::{
    attachment,
    cluster::Cluster,
    gateways::{Gateways, Readable},
    problem::{Problem, Reason},
    types::{Route, RouteKind},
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
