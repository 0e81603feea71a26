//! OpenAPI documents, versions 2 and 3, for clients such as `kubectl explain` and `kubectl apply`.
//!
//! Paths are derived from the catalogue, and components from the types' schemas, with Kubernetes'
//! extensions. Documents are built on the first request and kept for each catalogue. Their URLs
//! contain a hash, so that clients can cache them.

mod custom;
mod enums;
mod merge;
mod paths;
mod protobuf;
mod schemas;

use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hash, Hasher},
    sync::Arc,
};

use bytes::Bytes;
use kontiki_api::{
    Catalogue,
    catalogue::{ApiResource, GroupVersion, Scope},
};
use kontiki_base::digest::{Sha256, sha256};
use kontiki_json::{Value, json};
use parking_lot::Mutex;

use crate::reviews;

/// The `info` of the documents.
const TITLE: &str = "Kubernetes";
const VERSION: &str = kontiki_api::KUBERNETES_VERSION;
const JSON: &str = "application/json";
/// The media type that clients accept for version 2 as protobuf.
const PROTOBUF_ACCEPT: &str = "application/com.github.proto-openapi.spec.v2@v1.0+protobuf";
/// The media type of the response, which is the valid form of that.
const PROTOBUF: &str = "application/com.github.proto-openapi.spec.v2.v1.0+protobuf";

/// Versions of the specification.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Spec {
    V2,
    V3,
}

#[derive(Clone, Debug)]
pub struct Document {
    pub media_type: &'static str,
    pub bytes: Bytes,
    /// The hash of its JSON for the `ETag`. The index and protobuf have none.
    pub hash: Option<String>,
}

impl Document {
    fn new(value: &Value) -> Document {
        let bytes = value.to_vec();
        let hash = hex::encode_upper(sha256(&bytes));
        Document { media_type: JSON, bytes: bytes.into(), hash: Some(hash) }
    }
}

/// What was built last, with the fingerprint of the rows that it was built from.
struct Latest<T>(Mutex<Option<(u64, Arc<T>)>>);

impl<T> Latest<T> {
    const fn new() -> Latest<T> {
        Latest(Mutex::new(None))
    }

    fn get(&self, fingerprint: u64, build: impl FnOnce() -> T) -> Arc<T> {
        let mut latest = self.0.lock();
        match &*latest {
            Some((known, built)) if *known == fingerprint => built.clone(),
            _ => {
                let built = Arc::new(build());
                *latest = Some((fingerprint, built.clone()));
                built
            }
        }
    }
}

/// Version 2 of all resources, also as protobuf.
struct Swagger {
    json: Document,
    protobuf: Bytes,
}

/// Version 3 of the built-in resources by path below `/openapi/v3`, such as `apis/apps/v1`. Those of
/// custom resources are built for each request, since clients cache them by their hash.
type BuiltinDocuments = BTreeMap<String, Document>;

static SWAGGER: Latest<Swagger> = Latest::new();
static BUILTIN: Latest<BuiltinDocuments> = Latest::new();

/// Version 2 in both formats, with the paths of other API servers.
pub struct Merged {
    plain: Document,
    protobuf: Document,
}

impl Merged {
    /// Merges their documents into that of this server, by the version of a group that each has.
    pub fn new(own: &Document, others: Vec<(GroupVersion, Value)>) -> Merged {
        let mut document = Value::parse(&own.bytes).unwrap_or_default();
        for (version, other) in others {
            merge::add(&mut document, other, &version);
        }
        let protobuf = protobuf::encode(&document).into();
        Merged {
            plain: Document::new(&document),
            protobuf: Document { media_type: PROTOBUF, bytes: protobuf, hash: None },
        }
    }

    /// The document in the format that a client accepts.
    pub fn document(&self, accept: &str) -> Document {
        if accept.contains(PROTOBUF_ACCEPT) { self.protobuf.clone() } else { self.plain.clone() }
    }
}

/// Returns the document at `/openapi/...`, given the path segments after that.
pub fn document(catalogue: &Catalogue, path: &[&str], accept: &str) -> Option<Document> {
    let plain = |media_type, bytes| Document { media_type, bytes, hash: None };
    match path {
        ["v2"] => {
            let rows = catalogue.resources().iter();
            let swagger = SWAGGER.get(fingerprint(rows.map(|row| &**row)), || swagger(catalogue));
            Some(match accept.contains(PROTOBUF_ACCEPT) {
                true => plain(PROTOBUF, swagger.protobuf.clone()),
                false => swagger.json.clone(),
            })
        }
        ["v3"] => Some(plain(JSON, index(catalogue).to_string().into())),
        ["v3", rest @ ..] => {
            let path = rest.join("/");
            match custom_hashes(catalogue).remove(&path) {
                Some((group_version, hash)) => {
                    let bytes = with_custom(catalogue, &group_version).to_string().into();
                    Some(Document { media_type: JSON, bytes, hash: Some(hash) })
                }
                None => builtin(catalogue).get(&path).cloned(),
            }
        }
        _ => None,
    }
}

fn index(catalogue: &Catalogue) -> Value {
    let builtin = builtin(catalogue);
    let hashes = builtin
        .iter()
        .map(|(path, document)| (path.clone(), document.hash.clone().unwrap_or_default()));
    let custom = custom_hashes(catalogue).into_iter().map(|(path, (_, hash))| (path, hash));
    let hashes: BTreeMap<String, String> = hashes.chain(custom).collect();
    let url = |(path, hash): (String, String)| {
        let url = format!("/openapi/v3/{path}?hash={hash}");
        (path, json!({ "serverRelativeURL": url }))
    };
    let paths: kontiki_json::Map = hashes.into_iter().map(url).collect();
    json!({ "paths": paths })
}

/// The groups and versions with custom resources by path, each with a hash that changes whenever one
/// of their definitions does.
fn custom_hashes(catalogue: &Catalogue) -> BTreeMap<String, (GroupVersion, String)> {
    let mut digests: BTreeMap<String, (GroupVersion, Sha256)> = BTreeMap::new();
    for row in catalogue.resources() {
        let Some(schema) = &row.schema else { continue };
        let group_version = row.group_version();
        let entry = digests.entry(base_path(&group_version));
        let (_, digest) = entry.or_insert_with(|| (group_version, Sha256::default()));
        digest.update(format!("{VERSION} {} {}\n", row.resource, schema.identity()));
    }
    let finish = |(path, (group_version, digest)): (String, (GroupVersion, Sha256))| {
        (path, (group_version, hex::encode_upper(digest.finalize())))
    };
    digests.into_iter().map(finish).collect()
}

fn fingerprint<'a>(rows: impl Iterator<Item = &'a ApiResource>) -> u64 {
    let mut hasher = DefaultHasher::new();
    for row in rows {
        (&row.group, &row.version, &row.resource, &row.verbs).hash(&mut hasher);
        row.schema.as_ref().map(|schema| schema.identity().to_owned()).hash(&mut hasher);
    }
    hasher.finish()
}

/// The catalogue with the review kinds, which it lacks because they are not stored.
fn with_reviews(catalogue: &Catalogue) -> Catalogue {
    let questions = reviews::REVIEWS.iter().map(|review| ApiResource {
        group: review.group.into(),
        version: review.version.into(),
        resource: review.resource.into(),
        singular: review.kind.to_lowercase().into(),
        kind: review.kind.into(),
        list_kind: format!("{}List", review.kind).into(),
        scope: if review.namespaced { Scope::Namespaced } else { Scope::Cluster },
        short_names: Vec::new(),
        categories: Vec::new(),
        verbs: vec!["create".into()],
        subresources: Vec::new(),
        selectable_fields: Vec::new(),
        scale: None,
        storage_version: None,
        deprecation_warning: None,
        schema: None,
    });
    Catalogue::new(catalogue.resources().iter().cloned().chain(questions.map(Arc::new)))
}

fn builtin(catalogue: &Catalogue) -> Arc<BuiltinDocuments> {
    let rows = || catalogue.resources().iter().filter(|row| row.schema.is_none());
    BUILTIN.get(fingerprint(rows().map(|row| &**row)), || {
        let catalogue = &with_reviews(&Catalogue::new(rows().cloned()));
        let components = kontiki_api::schema::components();
        let document = |group_version: &GroupVersion| {
            let json = version_3(catalogue, &components, group_version);
            (base_path(group_version), Document::new(&json))
        };
        catalogue.group_versions().iter().map(document).collect()
    })
}

/// Version 3 of a group and version with custom resources.
fn with_custom(catalogue: &Catalogue, group_version: &GroupVersion) -> Value {
    let rows = catalogue.in_group_version(&group_version.group, &group_version.version);
    if rows.iter().all(|row| row.schema.is_some()) {
        return version_3(catalogue, schemas::shared(), group_version);
    }
    version_3(catalogue, &kontiki_api::schema::components(), group_version)
}

fn version_3(
    catalogue: &Catalogue,
    components: &kontiki_json::Map,
    group_version: &GroupVersion,
) -> Value {
    let only = Some(group_version);
    json!({
        "openapi": "3.0.0",
        "info": {"title": TITLE, "version": VERSION},
        "paths": paths::build(catalogue, only, Spec::V3),
        "components": {
            "schemas": schemas::reachable(components, catalogue, only, Spec::V3),
        },
    })
}

fn swagger(catalogue: &Catalogue) -> Swagger {
    let catalogue = &with_reviews(catalogue);
    let components = kontiki_api::schema::components();
    let mut document = json!({
        "swagger": "2.0",
        "info": {"title": TITLE, "version": VERSION},
        "paths": paths::build(catalogue, None, Spec::V2),
        "definitions": schemas::reachable(&components, catalogue, None, Spec::V2),
    });
    schemas::convert_to_v2(&mut document);
    let protobuf = protobuf::encode(&document).into();
    Swagger { json: Document::new(&document), protobuf }
}

/// `api/v1` or `apis/GROUP/VERSION`.
fn base_path(group_version: &GroupVersion) -> String {
    if group_version.group.is_empty() {
        format!("api/{}", group_version.version)
    } else {
        format!("apis/{}/{}", group_version.group, group_version.version)
    }
}

#[cfg(test)]
mod tests;
