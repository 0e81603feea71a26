//! API discovery, derived from the catalogue and from the documents of aggregated API servers.
//!
//! There are two formats: a document for each group and version, and the aggregated one
//! (`apidiscovery.k8s.io/v2`) that newer clients ask for.

mod order;

use std::net::SocketAddr;

use base64::{Engine, engine::general_purpose::STANDARD};
use http::{Response, StatusCode, header};
use kontiki_api::{
    Catalogue,
    catalogue::{ApiResource, GroupVersion},
};
use kontiki_base::digest::sha256;
use kontiki_json::{Value, json};
use kontiki_resources::reviews;

use crate::{
    aggregation::{local, servers::Registered},
    request_context::RequestContext,
    response::{self, Body},
    server_state::ServerState,
};

const AGGREGATED: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";

/// `/version`.
pub fn version() -> Response<Body> {
    let version = json!({
        "major": "1",
        "minor": "36",
        "emulationMajor": "1",
        "emulationMinor": "36",
        "minCompatibilityMajor": "1",
        "minCompatibilityMinor": "35",
        "gitVersion": kontiki_api::GIT_VERSION,
        "gitCommit": "",
        "gitTreeState": "clean",
        "buildDate": "1970-01-01T00:00:00Z",
        "goVersion": "none",
        "compiler": "rustc",
        "platform": format!("{}/{}", std::env::consts::OS, arch()),
    });
    response::value(StatusCode::OK, &version)
}

fn arch() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

/// Serves `/`, `/api...` and `/apis...`, given the segments of the path.
pub fn serve(
    state: &ServerState,
    context: &RequestContext,
    parts: &[&str],
) -> Option<Response<Body>> {
    let catalogue = state.caches.catalogue();
    let catalogue = &*catalogue;
    let others = state.aggregated.all(state.aggregation_network());
    let aggregated = wants_aggregated(context.header(header::ACCEPT));
    let value = match parts {
        [] => paths(catalogue, &others),
        ["api"] | ["apis"] if aggregated => {
            let list = aggregated_groups(catalogue, &others, parts[0] == "api");
            return Some(response::typed(StatusCode::OK, AGGREGATED, Body::full(list.to_string())));
        }
        ["api"] => json!({
            "kind": "APIVersions",
            "versions": ["v1"],
            "serverAddressByClientCIDRs": [{
                "clientCIDR": "0.0.0.0/0",
                "serverAddress": SocketAddr::new(
                    state.options.advertise_address, state.options.advertise_port
                ).to_string(),
            }],
        }),
        ["apis"] => {
            let groups: Vec<Value> = groups(catalogue, &others)
                .iter()
                .map(|(name, versions)| group(name, versions))
                .collect();
            json!({"kind": "APIGroupList", "apiVersion": "v1", "groups": groups})
        }
        ["api", version] => resources(catalogue, "", version)?,
        ["apis", name] => {
            let all = groups(catalogue, &others);
            let (name, versions) = all.iter().find(|(known, _)| known == name)?;
            let mut group = group(name, versions);
            group["kind"] = "APIGroup".into();
            group["apiVersion"] = "v1".into();
            group
        }
        ["apis", group, version] => resources(catalogue, group, version)?,
        _ => return None,
    };
    Some(response::value(StatusCode::OK, &value))
}

fn wants_aggregated(accept: &str) -> bool {
    accept.split(',').any(|offer| {
        let has = |parameter: &str| offer.split(';').any(|part| part.trim() == parameter);
        has("application/json")
            && has("g=apidiscovery.k8s.io")
            && has("v=v2")
            && has("as=APIGroupDiscoveryList")
    })
}

/// All versions of groups that this server has itself, those of reviews included.
pub(crate) fn own_group_versions(catalogue: &Catalogue) -> Vec<GroupVersion> {
    let mut all = catalogue.group_versions();
    all.extend(
        reviews::REVIEWS.iter().map(|review| GroupVersion {
            group: review.group.into(),
            version: review.version.into(),
        }),
    );
    all.sort();
    all.dedup();
    all
}

/// All groups except core with their versions, in the order in which clients prefer them.
fn groups(catalogue: &Catalogue, others: &[Registered]) -> Vec<(String, Vec<String>)> {
    let own = own_group_versions(catalogue);
    let own = own.iter().filter(|one| find(others, &one.group, &one.version).is_none());
    let own = own.map(|one| (one, local::priority(&one.group, &one.version)));
    let others = others.iter().map(|one| (&one.server.group_version, one.server.priority));
    let entries: Vec<order::Entry<'_>> = own
        .chain(others)
        .filter(|(one, _)| !one.group.is_empty())
        .map(|(one, priority)| order::Entry { group: &one.group, version: &one.version, priority })
        .collect();
    order::sorted(&entries)
}

fn group(name: &str, versions: &[String]) -> Value {
    let shown: Vec<Value> = versions
        .iter()
        .map(|version| json!({"groupVersion": format!("{name}/{version}"), "version": version}))
        .collect();
    json!({"name": name, "versions": shown, "preferredVersion": shown[0]})
}

/// Paths other than groups and versions.
const FIXED_PATHS: [&str; 11] = [
    "/.well-known/openid-configuration",
    "/flagz",
    "/healthz",
    "/livez",
    "/metrics",
    "/openapi/v2",
    "/openapi/v3",
    "/openid/v1/jwks",
    "/readyz",
    "/statusz",
    "/version",
];

fn paths(catalogue: &Catalogue, others: &[Registered]) -> Value {
    let mut paths = vec!["/api".to_owned(), "/api/v1".to_owned(), "/apis".to_owned()];
    for (name, versions) in groups(catalogue, others) {
        paths.push(format!("/apis/{name}"));
        paths.extend(versions.iter().map(|version| format!("/apis/{name}/{version}")));
    }
    paths.extend(FIXED_PATHS.map(str::to_owned));
    paths.sort();
    json!({"paths": paths})
}

/// The document of one group and version.
fn resources(catalogue: &Catalogue, group: &str, version: &str) -> Option<Value> {
    let mut list = Vec::new();
    for row in catalogue.in_group_version(group, version) {
        list.push(main_resource(row));
        for sub in &row.subresources {
            let mut entry = json!({
                "name": format!("{}/{}", row.resource, sub.name),
                "singularName": "",
                "namespaced": row.namespaced(),
                "kind": sub.kind,
                "verbs": sub.verbs,
            });
            if let Some(other) = &sub.group_version {
                entry["group"] = other.group.as_ref().into();
                entry["version"] = other.version.as_ref().into();
            }
            list.push(entry);
        }
    }
    for review in reviews::REVIEWS.iter().filter(|r| r.group == group && r.version == version) {
        list.push(json!({
            "name": review.resource,
            "singularName": review.kind.to_ascii_lowercase(),
            "namespaced": review.namespaced,
            "kind": review.kind,
            "verbs": ["create"],
        }));
    }
    if list.is_empty() {
        return None;
    }
    list.sort_by(|a, b| a["name"].as_str().cmp(&b["name"].as_str()));
    let name = if group.is_empty() { version.to_owned() } else { format!("{group}/{version}") };
    Some(json!({
        "kind": "APIResourceList", "apiVersion": "v1", "groupVersion": name, "resources": list,
    }))
}

/// Changes with the version in which objects are stored: tools for storage migration wait for that.
fn storage_version_hash(row: &ApiResource) -> String {
    let GroupVersion { group, version } = row.storage_version();
    let digest = sha256(format!("{group}/{version}/{}", row.kind));
    STANDARD.encode(&digest[..8])
}

fn main_resource(row: &ApiResource) -> Value {
    let mut entry = json!({
        "name": row.resource,
        "singularName": row.singular,
        "namespaced": row.namespaced(),
        "kind": row.kind,
        "verbs": row.verbs,
    });
    if !row.short_names.is_empty() {
        entry["shortNames"] = json!(row.short_names);
    }
    if !row.categories.is_empty() {
        entry["categories"] = json!(row.categories);
    }
    // What cannot be watched is not stored.
    if row.verbs.iter().any(|verb| verb == "watch") {
        entry["storageVersionHash"] = storage_version_hash(row).into();
    }
    entry
}

/// The aggregated document of the core group, or of all others.
fn aggregated_groups(catalogue: &Catalogue, others: &[Registered], core: bool) -> Value {
    let groups =
        if core { vec![(String::new(), vec!["v1".to_owned()])] } else { groups(catalogue, others) };
    let items: Vec<Value> = groups
        .iter()
        .map(|(name, versions)| {
            let versions: Vec<Value> = versions
                .iter()
                .map(|version| {
                    let (resources, is_stale) = match find(others, name, version) {
                        Some(registered) => resources_of(registered),
                        None => (aggregated_resources(catalogue, name, version), false),
                    };
                    json!({
                        "version": version,
                        "freshness": if is_stale { "Stale" } else { "Current" },
                        "resources": resources,
                    })
                })
                .collect();
            json!({"metadata": {"name": name, "creationTimestamp": null}, "versions": versions})
        })
        .collect();
    json!({
        "kind": "APIGroupDiscoveryList", "apiVersion": "apidiscovery.k8s.io/v2", "metadata": {},
        "items": items,
    })
}

fn find<'a>(others: &'a [Registered], group: &str, version: &str) -> Option<&'a Registered> {
    others.iter().find(|one| {
        let own = &one.server.group_version;
        (&*own.group, &*own.version) == (group, version)
    })
}

/// The resources of an aggregated server, and whether they may be outdated.
fn resources_of(registered: &Registered) -> (Vec<Value>, bool) {
    let GroupVersion { group, version } = &registered.server.group_version;
    let discovered = registered.server.discovered.load();
    let Some(discovered) = &*discovered else { return (Vec::new(), true) };
    let is_stale = discovered.is_stale || !registered.available;
    (discovered.aggregated_resources(group, version), is_stale)
}

fn aggregated_resources(catalogue: &Catalogue, group: &str, version: &str) -> Vec<Value> {
    let kind = |group: &str, version: &str, kind: &str| json!({"group": group, "version": version, "kind": kind});
    let scope = |namespaced: bool| if namespaced { "Namespaced" } else { "Cluster" };
    let mut list: Vec<Value> = Vec::new();
    for row in catalogue.in_group_version(group, version) {
        let mut entry = json!({
            "resource": row.resource,
            "responseKind": kind(group, version, &row.kind),
            "scope": scope(row.namespaced()),
            "singularResource": row.singular,
            "verbs": row.verbs,
        });
        if !row.short_names.is_empty() {
            entry["shortNames"] = json!(row.short_names);
        }
        if !row.categories.is_empty() {
            entry["categories"] = json!(row.categories);
        }
        let subs: Vec<Value> = row
            .subresources
            .iter()
            .map(|sub| {
                let (group, version) = match &sub.group_version {
                    Some(other) => (other.group.as_ref(), other.version.as_ref()),
                    None => (group, version),
                };
                json!({
                    "subresource": sub.name,
                    "responseKind": kind(group, version, &sub.kind),
                    "verbs": sub.verbs,
                })
            })
            .collect();
        if !subs.is_empty() {
            entry["subresources"] = subs.into();
        }
        list.push(entry);
    }
    for review in reviews::REVIEWS.iter().filter(|r| r.group == group && r.version == version) {
        list.push(json!({
            "resource": review.resource,
            "responseKind": kind(group, version, review.kind),
            "scope": scope(review.namespaced),
            "singularResource": review.kind.to_ascii_lowercase(),
            "verbs": ["create"],
        }));
    }
    list.sort_by(|a, b| a["resource"].as_str().cmp(&b["resource"].as_str()));
    list
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_resources_are_in_both_discovery_formats() {
        let catalogue = Catalogue::builtin();
        for row in catalogue.resources() {
            let list = resources(&catalogue, &row.group, &row.version).unwrap();
            let found = list["resources"].as_array().unwrap().iter();
            assert!(found.clone().any(|entry| entry["name"] == *row.resource), "{}", row.kind);
            let list = aggregated_resources(&catalogue, &row.group, &row.version);
            assert!(list.iter().any(|entry| entry["resource"] == *row.resource), "{}", row.kind);
        }
        let names: Vec<String> =
            groups(&catalogue, &[]).into_iter().map(|(name, _)| name).collect();
        assert!(names.contains(&"authorization.k8s.io".to_owned()));
    }
}
