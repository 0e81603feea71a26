//! Objects that every cluster has: namespaces, priority classes, flow control, roles, the
//! built-in StorageClasses, the IngressClass of the nodes, and the API's Service.
//!
//! Every server runs this at its start. Existing objects are kept, except that roles with the
//! annotation `autoupdate` get the rules of this release.

mod objects;

use std::{sync::Arc, time::Duration};

use futures::future::{try_join_all, try_join3};
use kontiki_access::authz;
use kontiki_api::{Status, ingress, meta};
use kontiki_base::{CancellationToken, backoff::Backoff};
use kontiki_json::{Value, json};

use crate::{
    admission::storage,
    cache::ObjectRef,
    endpoints,
    server_state::ServerState,
    sync,
    verbs::{
        create, delete,
        options::DeleteOptions,
        update::{self, Subresource},
    },
    writer::Writer,
};

const RBAC: &str = "rbac.authorization.k8s.io";
const NAMESPACES: [&str; 4] = ["default", "kube-node-lease", "kube-public", "kube-system"];
const AUTOUPDATE: &str = "rbac.authorization.kubernetes.io/autoupdate";

/// Creates the objects, then keeps the API's endpoints up to date.
pub(crate) async fn run(state: Arc<ServerState>, shutdown: CancellationToken) {
    let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));
    loop {
        let attempt = tokio::select! { biased;
        () = shutdown.cancelled() => return,
        attempt = ensure(&state) => attempt,
        };
        let pause = match attempt {
            Ok(()) => break,
            // Without a leader nothing can be written yet; that is no error.
            Err(status) if status.code >= 500 || status.code == 409 => {
                backoff.failed("bootstrap the cluster", &status.message)
            }
            Err(status) => {
                tracing::error!("cluster bootstrap failed, retrying: {}", status.message);
                tokio::time::sleep(backoff.next_delay())
            }
        };
        tokio::select! { biased;
        () = shutdown.cancelled() => return,
        () = pause => {}
        }
    }
    endpoints::run(state, shutdown).await;
}

async fn ensure(state: &ServerState) -> Result<(), Status> {
    state.catch_up().await?;
    let writer = Writer::server();
    for name in NAMESPACES {
        let namespace = json!({
        "apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}, "spec": {},
        });
        create_missing(state, &writer, "", "namespaces", namespace).await?;
    }
    // Concurrently, so that the store commits them in groups.
    let default_class = storage::default_class(state.reader());
    let exists = |kind| !state.caches.in_namespace("networking.k8s.io", kind, "").is_empty();
    let has_ingress = exists("ingressclasses") || exists("ingresses");
    let objects = objects::all(&state.options, default_class.as_deref(), has_ingress).into_iter();
    let objects = objects
        .map(|(group, resource, object)| create_missing(state, &writer, group, resource, object));
    let roles = authz::bootstrap_policy::cluster_roles().into_iter();
    let roles = roles.map(|role| ensure_role(state, &writer, role));
    let bindings = authz::bootstrap_policy::cluster_role_bindings().into_iter();
    let bindings = bindings
        .map(|binding| create_missing(state, &writer, RBAC, "clusterrolebindings", binding));
    try_join3(try_join_all(objects), try_join_all(roles), try_join_all(bindings)).await?;
    add_second_range(state, &writer).await?;
    range_is_ready(state, &writer).await?;
    state.catch_up().await?;
    sync::rbac::compile(state);
    sync::flow_control::compile(state);
    state.admission.refresh(&state.network());
    state.ready.send_replace(true);
    create_missing(state, &writer, "", "services", endpoints::service(&state.options)).await?;
    if !state.options.has_ingress {
        remove_ingress_class(state, &writer).await?;
    }
    Ok(())
}

/// Removes the built-in IngressClass. Otherwise new Ingresses would get the class by default, and
/// no controller would serve them.
async fn remove_ingress_class(state: &ServerState, writer: &Writer) -> Result<(), Status> {
    let resource = state.caches.builtin("networking.k8s.io", "ingressclasses");
    let target = ObjectRef { resource, namespace: "", name: ingress::CLASS };
    match delete::delete(state, writer, target, &DeleteOptions::default()).await {
        Err(status) if status.code != 404 => Err(status),
        _ => Ok(()),
    }
}

/// Adds the range of a second address family to the default ServiceCIDR, if this server was given one.
async fn add_second_range(state: &ServerState, writer: &Writer) -> Result<(), Status> {
    let wanted = objects::service_range(&state.options)["spec"]["cidrs"].take();
    let resource = state.caches.builtin("networking.k8s.io", "servicecidrs");
    let target = ObjectRef { resource, namespace: "", name: "kubernetes" };
    update::modify(state, writer, target, Subresource::Main, |old| {
        let mut new = old.clone();
        let present = &old["spec"]["cidrs"];
        let count = |ranges: &Value| ranges.as_array().map_or(0, Vec::len);
        if (count(present), count(&wanted)) == (1, 2) && present[0] == wanted[0] {
            new["spec"]["cidrs"] = wanted.clone();
        }
        Ok(new)
    })
    .await
    .map(|_| ())
}

/// Sets the `Ready` condition of the default ServiceCIDR.
async fn range_is_ready(state: &ServerState, writer: &Writer) -> Result<(), Status> {
    let resource = state.caches.builtin("networking.k8s.io", "servicecidrs");
    let target = ObjectRef { resource, namespace: "", name: "kubernetes" };
    let since = meta::time(writer.now);
    update::modify(state, writer, target, Subresource::Status, |old| {
        let mut new = old.clone();
        if new["status"]["conditions"].is_null() {
            new["status"] = json!({"conditions": objects::ready(&since)});
        }
        Ok(new)
    })
    .await
    .map(|_| ())
}

async fn create_missing(
    state: &ServerState,
    writer: &Writer,
    group: &str,
    resource: &str,
    object: Value,
) -> Result<(), Status> {
    let (namespace, name) = (meta::namespace(&object), meta::name(&object));
    if state.get_latest(group, resource, namespace, name).await?.is_some() {
        return Ok(());
    }
    match create::create(state, writer, state.caches.builtin(group, resource), object).await {
        Err(status) if status.reason != "AlreadyExists" => Err(status),
        _ => Ok(()),
    }
}

async fn ensure_role(state: &ServerState, writer: &Writer, role: Value) -> Result<(), Status> {
    let name = meta::name(&role).to_owned();
    let Some(found) = state.get_latest(RBAC, "clusterroles", "", &name).await? else {
        return create_missing(state, writer, RBAC, "clusterroles", role).await;
    };
    let found = found.value();
    // The rules of aggregated roles are set by a controller.
    let aggregated = !role["aggregationRule"].is_null();
    let field = if aggregated { "aggregationRule" } else { "rules" };
    if meta::annotation(&found, AUTOUPDATE) != Some("true") || found[field] == role[field] {
        return Ok(());
    }
    let resource = state.caches.builtin(RBAC, "clusterroles");
    let target = ObjectRef { resource, namespace: "", name: &name };
    update::modify(state, writer, target, Subresource::Main, |old| {
        let mut new = old.clone();
        new[field] = role[field].clone();
        Ok(new)
    })
    .await
    .map(|_| ())
}
