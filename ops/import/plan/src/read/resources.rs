//! Finds each resource that a cluster stores, and the one version in which to read it.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use futures::{StreamExt, stream};
use kontiki_api::catalogue::Catalogue;
use kontiki_client::{Client, discovery};
use kontiki_command::object::{is_true, items, text};
use kontiki_json::Value;

use super::{REQUESTS_MAX, cause_of, get};
use crate::snapshot::{Cause, Snapshot, Unread, qualified};

#[derive(Clone, Debug)]
pub(super) struct Resource {
    pub(super) api_version: String,
    pub(super) name: String,
    pub(super) kind: String,
    pub(super) is_custom: bool,
}

impl Resource {
    fn built_in(api_version: &str, name: &str, kind: &str) -> Resource {
        Resource {
            api_version: api_version.to_owned(),
            name: name.to_owned(),
            kind: kind.to_owned(),
            is_custom: false,
        }
    }

    pub(super) fn group(&self) -> &str {
        group_of(&self.api_version)
    }

    pub(super) fn qualified(&self) -> String {
        qualified(self.group(), &self.name)
    }

    pub(super) fn path(&self) -> String {
        format!("{}/{}", discovery::path(&self.api_version), self.name)
    }
}

fn group_of(api_version: &str) -> &str {
    api_version.split_once('/').map_or("", |(group, _)| group)
}

/// The resources that add APIs to a cluster.
pub(super) fn extensions() -> [Resource; 2] {
    [
        Resource::built_in("apiregistration.k8s.io/v1", "apiservices", "APIService"),
        Resource::built_in(
            "apiextensions.k8s.io/v1",
            "customresourcedefinitions",
            "CustomResourceDefinition",
        ),
    ]
}

/// Returns the stored resources other than the [`extensions`], whose objects the snapshot has.
pub(super) async fn stored(client: &Client, snapshot: &mut Snapshot) -> Result<Vec<Resource>> {
    let catalogue = Catalogue::builtin();
    let groups = get(client, "/apis").await.context("cannot discover the cluster's APIs")?;
    let versions = items(&groups["groups"]).iter().flat_map(|group| items(&group["versions"]));
    let mut versions: Vec<&str> = versions.map(|version| text(&version["groupVersion"])).collect();
    versions.insert(0, "v1");
    versions.retain(|version| is_built_in(version, snapshot, &catalogue));

    let documents = stream::iter(versions)
        .map(|version| async move { (version, get(client, &discovery::path(version)).await) })
        .buffered(REQUESTS_MAX);
    let mut found = BTreeMap::new();
    for (version, document) in documents.collect::<Vec<_>>().await {
        let document = match document {
            Ok(document) => document,
            Err(error) => {
                let resource = format!("the resources of {version}");
                snapshot.unread.push(Unread { resource, cause: cause_of(&error) });
                continue;
            }
        };
        for entry in items(&document["resources"]).iter().filter(|entry| is_stored(entry)) {
            let resource = Resource::built_in(version, text(&entry["name"]), text(&entry["kind"]));
            let version = version.rsplit('/').next().unwrap_or_default();
            let row = catalogue.resource(resource.group(), version, &resource.name);
            // Discovery has the best version first. Ours is better yet, because it needs no conversion.
            if row.is_some_and(|row| row.storage_version.is_none()) {
                found.insert(resource.qualified(), resource);
            } else {
                found.entry(resource.qualified()).or_insert(resource);
            }
        }
    }
    // This group shows the Events of the core group.
    found.remove("events.events.k8s.io");
    for resource in extensions() {
        found.remove(&resource.qualified());
    }

    let mut not_served = Vec::new();
    for definition in snapshot.all("customresourcedefinitions") {
        // A definition that was never established has no objects.
        if !is_true(definition, "Established") {
            continue;
        }
        match custom(definition) {
            Some(resource) => {
                found.insert(resource.qualified(), resource);
            }
            None => not_served.push(kontiki_api::meta::name(definition).to_owned()),
        }
    }
    let not_served = not_served.into_iter();
    snapshot.unread.extend(not_served.map(|resource| Unread { resource, cause: Cause::NotServed }));
    Ok(found.into_values().collect())
}

/// Whether the API server itself implements a version, and not an aggregated server or a definition.
fn is_built_in(api_version: &str, snapshot: &Snapshot, catalogue: &Catalogue) -> bool {
    let group = group_of(api_version);
    let is_ours = catalogue.resources().iter().any(|row| row.group == group);
    if !snapshot.unread.is_empty() {
        // Without the extensions, only the groups that every cluster has can be told apart.
        return is_ours && group != "metrics.k8s.io";
    }
    let is_aggregated = snapshot.all("apiservices").any(|service| {
        let spec = &service["spec"];
        !spec["service"].is_null()
            && api_version == format!("{}/{}", text(&spec["group"]), text(&spec["version"]))
    });
    let mut definitions = snapshot.all("customresourcedefinitions");
    !is_aggregated && (is_ours || !definitions.any(|found| found["spec"]["group"] == group))
}

/// Whether an entry of discovery is a stored resource. Computed ones cannot be watched.
fn is_stored(entry: &Value) -> bool {
    let has_verb = |verb: &str| items(&entry["verbs"]).iter().any(|known| *known == verb);
    !text(&entry["name"]).contains('/') && has_verb("list") && has_verb("watch")
}

/// The resource of a definition, in its storage version if that is served. Objects that are stored in
/// that version then need no conversion webhook.
fn custom(definition: &Value) -> Option<Resource> {
    let spec = &definition["spec"];
    let served = || items(&spec["versions"]).iter().filter(|version| version["served"] == true);
    let version =
        served().find(|version| version["storage"] == true).or_else(|| served().next())?;
    Some(Resource {
        api_version: format!("{}/{}", text(&spec["group"]), text(&version["name"])),
        name: text(&spec["names"]["plural"]).to_owned(),
        kind: text(&definition["status"]["acceptedNames"]["kind"]).to_owned(),
        is_custom: true,
    })
}
