//! Subresources with handlers of their own: one row each. A few rows replace a whole resource.
//!
//! `status`, `approval` and the like are written as objects of the resource's kind, by the verbs.

mod binding;
mod component_statuses;
mod container;
mod eviction;
mod finalize;
mod log;
mod policies;
mod proxy;
mod resource_metrics;
mod scale;
mod stream;
mod token;

use std::{future::Future, pin::Pin, sync::Arc};

use http::Response;
use kontiki_access::request_info::RequestInfo;
use kontiki_api::Status;

use crate::{request_context::RequestContext, response::Body, server_state::ServerState};

type ServeFuture<'a> = Pin<Box<dyn Future<Output = Result<Response<Body>, Status>> + Send + 'a>>;

/// A row of the table.
pub struct Subresource {
    /// API group; `*` is any.
    group: &'static str,
    /// Plural resource name; `*` is any.
    resource: &'static str,
    /// Name; empty if the row is for the resource itself.
    name: &'static str,
    verbs: &'static [&'static str],
    pub serve: for<'a> fn(&'a Arc<ServerState>, &'a mut RequestContext) -> ServeFuture<'a>,
}

static TABLE: &[Subresource] = &[
    Subresource {
        group: "",
        resource: "bindings",
        name: "",
        verbs: &["create"],
        serve: binding::serve,
    },
    Subresource {
        group: "",
        resource: "componentstatuses",
        name: "",
        verbs: &["get", "list"],
        serve: component_statuses::serve,
    },
    Subresource {
        group: "",
        resource: "namespaces",
        name: "finalize",
        verbs: &["update"],
        serve: finalize::serve,
    },
    Subresource {
        group: "",
        resource: "pods",
        name: "attach",
        verbs: &["create", "get"],
        serve: stream::serve,
    },
    Subresource {
        group: "",
        resource: "pods",
        name: "binding",
        verbs: &["create"],
        serve: binding::serve,
    },
    Subresource {
        group: "",
        resource: "pods",
        name: "eviction",
        verbs: &["create"],
        serve: eviction::serve,
    },
    Subresource {
        group: "",
        resource: "pods",
        name: "exec",
        verbs: &["create", "get"],
        serve: stream::serve,
    },
    Subresource { group: "", resource: "pods", name: "log", verbs: &["get"], serve: log::serve },
    Subresource {
        group: "",
        resource: "pods",
        name: "portforward",
        verbs: &["create", "get"],
        serve: stream::serve,
    },
    Subresource {
        group: "",
        resource: "serviceaccounts",
        name: "token",
        verbs: &["create"],
        serve: token::serve,
    },
    Subresource {
        group: "metrics.k8s.io",
        resource: "nodes",
        name: "",
        verbs: &["get", "list"],
        serve: resource_metrics::serve_nodes,
    },
    Subresource {
        group: "metrics.k8s.io",
        resource: "pods",
        name: "",
        verbs: &["get", "list"],
        serve: resource_metrics::serve_pods,
    },
    Subresource {
        group: "",
        resource: "*",
        name: "proxy",
        verbs: &["", "create", "delete", "get", "patch", "update"],
        serve: proxy::serve,
    },
    Subresource {
        group: "*",
        resource: "*",
        name: "scale",
        verbs: &["get", "patch", "update"],
        serve: scale::serve,
    },
];

/// The row of a request, if it has one.
pub fn find(info: &RequestInfo) -> Option<&'static Subresource> {
    let is = |pattern: &str, value: &str| pattern == "*" || pattern == value;
    TABLE.iter().find(|row| {
        row.name == info.subresource
            && is(row.group, &info.group)
            && is(row.resource, &info.resource)
            && row.verbs.contains(&info.verb)
    })
}

/// Whether a verb or a subresource serves the request.
pub fn is_served(info: &RequestInfo) -> bool {
    matches!(info.subresource.as_str(), "" | "status")
        || crate::verbs::update::OBJECT_SUBRESOURCES.contains(&info.subresource.as_str())
        || find(info).is_some()
}
