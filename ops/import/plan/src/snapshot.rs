//! The objects of a cluster, as its API has returned them.

use kontiki_api::meta;
use kontiki_command::object::{items, text};
use kontiki_json::Value;

/// All stored objects of a cluster.
#[derive(Clone, Debug, Default)]
pub struct Snapshot {
    /// The API server's version, as in `v1.34.1+k3s1`.
    pub version: String,
    /// The highest resourceVersion of a list.
    pub revision: u64,
    pub(crate) objects: Vec<Imported>,
    pub(crate) unread: Vec<Unread>,
}

/// A stored object, with its `apiVersion` and `kind`.
#[derive(Clone, Debug, PartialEq)]
pub struct Imported {
    pub group: String,
    pub resource: String,
    /// Whether a CustomResourceDefinition defines its kind.
    pub is_custom: bool,
    pub object: Value,
}

/// A resource whose objects could not be listed.
#[derive(Clone, Debug)]
pub(crate) struct Unread {
    pub(crate) resource: String,
    pub(crate) cause: Cause,
}

#[derive(Clone, Debug)]
pub(crate) enum Cause {
    Forbidden,
    /// The resource's definition serves no version.
    NotServed,
    Failed(String),
}

impl Snapshot {
    /// Returns all objects as they were read.
    pub fn into_objects(self) -> Vec<Imported> {
        self.objects
    }

    /// The minor version of Kubernetes 1.
    pub(crate) fn minor_version(&self) -> Option<u32> {
        let rest = self.version.trim_start_matches('v').strip_prefix("1.")?;
        rest.split(|letter: char| !letter.is_ascii_digit()).next()?.parse().ok()
    }

    /// The objects of a built-in resource. No two built-in resources that are read have one name.
    pub(crate) fn all(&self, resource: &str) -> impl Iterator<Item = &Value> {
        let found = self.objects.iter().filter(move |imported| imported.is(resource));
        found.map(|imported| &imported.object)
    }

    pub(crate) fn find(&self, resource: &str, namespace: &str, name: &str) -> Option<&Value> {
        let mut objects = self.all(resource);
        objects.find(|object| meta::name(object) == name && meta::namespace(object) == namespace)
    }

    pub(crate) fn custom(&self) -> impl Iterator<Item = &Imported> {
        self.objects.iter().filter(|imported| imported.is_custom)
    }

    /// The YAML document under a key of a ConfigMap in `kube-system`; null if there is none.
    pub(crate) fn document(&self, config_map: &str, key: &str) -> Value {
        let found = self.find("configmaps", SYSTEM, config_map);
        let text = found.and_then(|found| found["data"][key].as_str());
        let document = text.and_then(|text| kontiki_api::yaml::first(text).ok());
        document.map(|document| document.value).unwrap_or_default()
    }
}

pub(crate) const SYSTEM: &str = "kube-system";

impl Imported {
    /// Whether the object is of this built-in resource.
    pub(crate) fn is(&self, resource: &str) -> bool {
        !self.is_custom && self.resource == resource
    }

    /// `RESOURCE.GROUP`.
    pub(crate) fn qualified_resource(&self) -> String {
        qualified(&self.group, &self.resource)
    }
}

pub(crate) fn qualified(group: &str, resource: &str) -> String {
    if group.is_empty() { resource.to_owned() } else { format!("{resource}.{group}") }
}

/// `NAMESPACE/NAME`, or the name alone.
pub(crate) fn full_name(object: &Value) -> String {
    match meta::namespace(object) {
        "" => meta::name(object).to_owned(),
        namespace => format!("{namespace}/{}", meta::name(object)),
    }
}

/// The command and the arguments of a pod's or a template's first container.
pub(crate) fn command_line(pod_spec: &Value) -> Vec<String> {
    let container = &pod_spec["containers"][0];
    let words = items(&container["command"]).iter().chain(items(&container["args"]));
    words.map(|word| text(word).to_owned()).collect()
}
