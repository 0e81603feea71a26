//! The API resources that the server has. Routing, discovery and OpenAPI derive from this table.
//!
//! A [`Catalogue`] is an immutable snapshot, which the server replaces as a whole. Built-in
//! resources are in [`builtin`]. Custom resources are added at run time, so names are `Cow`s.

mod builtin;
mod custom_schema;
mod group_version;

use std::{borrow::Cow, collections::HashMap, sync::Arc};

use kontiki_json::Value;

pub use custom_schema::{CustomSchema, ObjectSchema};
pub use group_version::{GroupKind, GroupResource, GroupVersion, version_rank};

/// A name that is compiled in or comes from a custom resource.
pub type Name = Cow<'static, str>;

/// Whether objects live in a namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Names are unique in the cluster.
    Cluster,
    /// Names are unique in a namespace.
    Namespaced,
}

/// An endpoint below an object, such as `pods/NAME/log`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subresource {
    /// The last path segment.
    pub name: Name,
    /// The kind of its request or response.
    pub kind: Name,
    /// The group and version of that kind, if they differ from those of the resource.
    pub group_version: Option<GroupVersion>,
    /// The supported verbs in alphabetical order.
    pub verbs: Vec<Name>,
}

/// A field that `fieldSelector` supports, besides `metadata.name` and `metadata.namespace`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SelectableField {
    /// The name in the selector.
    pub label: Name,
    /// The paths of the value in the object; the first one that is set is used.
    pub paths: Vec<Vec<Name>>,
    /// The value if the field is not set.
    pub default: Name,
}

impl SelectableField {
    pub fn value(&self, object: &Value) -> String {
        for path in &self.paths {
            let found = path.iter().try_fold(object, |value, name| value.get(name.as_ref()));
            match found {
                Some(Value::String(text)) if !text.is_empty() => return text.to_string(),
                Some(Value::Bool(flag)) => return flag.to_string(),
                Some(Value::Number(number)) => return number.to_string(),
                _ => {}
            }
        }
        self.default.to_string()
    }
}

/// An API resource in one version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiResource {
    /// API group; empty for core.
    pub group: Name,
    pub version: Name,
    /// Plural name, as in paths.
    pub resource: Name,
    /// Singular name; empty if clients derive it from the kind.
    pub singular: Name,
    /// Kind of the objects.
    pub kind: Name,
    /// Kind of their lists.
    pub list_kind: Name,
    /// Whether they live in namespaces.
    pub scope: Scope,
    /// Short names for `kubectl`.
    pub short_names: Vec<Name>,
    /// Groups such as `all`.
    pub categories: Vec<Name>,
    /// The supported verbs in alphabetical order.
    pub verbs: Vec<Name>,
    /// Endpoints below an object.
    pub subresources: Vec<Subresource>,
    /// The fields that field selectors support, besides the metadata.
    pub selectable_fields: Vec<SelectableField>,
    /// The fields of the `scale` subresource.
    pub scale: Option<ScalePaths>,
    /// The group and version in which objects are stored, if it differs from its own because
    /// another version or group serves the same objects.
    pub storage_version: Option<GroupVersion>,
    /// The warning for clients, if the resource is deprecated.
    pub deprecation_warning: Option<Name>,
    /// The schema of a custom resource; `None` for built-in kinds.
    pub schema: Option<CustomSchema>,
}

/// The paths of the fields of a Scale.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScalePaths {
    /// The desired number of replicas.
    pub spec_replicas: Vec<Name>,
    /// The observed number of replicas.
    pub status_replicas: Vec<Name>,
    /// The selector of the pods: a label selector, a map of labels, or a string.
    pub label_selector: Option<Vec<Name>>,
}

impl ApiResource {
    /// `apiVersion` on the wire.
    pub fn api_version(&self) -> String {
        self.group_version().to_string()
    }

    pub fn group_version(&self) -> GroupVersion {
        GroupVersion { group: self.group.clone(), version: self.version.clone() }
    }

    /// The group and version in which objects are stored.
    pub fn storage_version(&self) -> GroupVersion {
        self.storage_version.clone().unwrap_or_else(|| self.group_version())
    }

    /// Whether objects live in a namespace.
    pub fn namespaced(&self) -> bool {
        self.scope == Scope::Namespaced
    }

    /// A subresource by name.
    pub fn subresource(&self, name: &str) -> Option<&Subresource> {
        self.subresources.iter().find(|subresource| subresource.name == name)
    }

    /// Whether the resource, or one of its subresources, supports a verb.
    pub fn supports(&self, subresource: Option<&str>, verb: &str) -> bool {
        let verbs = match subresource {
            None => Some(&self.verbs),
            Some(name) => self.subresource(name).map(|found| &found.verbs),
        };
        verbs.is_some_and(|verbs| verbs.iter().any(|known| known == verb))
    }

    /// Whether status is a subresource, so that writes to the object itself do not change it.
    pub fn has_status(&self) -> bool {
        self.subresource("status").is_some()
    }

    /// Group and resource, as in messages.
    pub fn group_resource(&self) -> GroupResource<'_> {
        GroupResource { group: &self.group, resource: &self.resource }
    }

    /// The value of a field for a field selector; `None` if selectors do not support it.
    pub fn field_value(&self, label: &str, object: &Value) -> Option<String> {
        let metadata = |name: &str| {
            let value = object.get("metadata").and_then(|metadata| metadata.get(name));
            value.and_then(Value::as_str).unwrap_or_default().to_owned()
        };
        match label {
            "metadata.name" => Some(metadata("name")),
            "metadata.namespace" => Some(metadata("namespace")),
            _ => {
                let field = self.selectable_fields.iter().find(|field| field.label == label)?;
                Some(field.value(object))
            }
        }
    }

    pub fn supports_field_selector(&self, label: &str) -> bool {
        matches!(label, "metadata.name" | "metadata.namespace")
            || self.selectable_fields.iter().any(|field| field.label == label)
    }

    /// The error message for a field selector with an unsupported field.
    pub fn unsupported_field_label(&self, label: &str) -> String {
        if self.selectable_fields.is_empty() {
            format!(
                "{label:?} is not a known field selector: only \"metadata.name\", \
                 \"metadata.namespace\""
            )
        } else {
            format!("field label not supported: {label}")
        }
    }
}

/// An immutable snapshot of all API resources.
#[derive(Clone, Debug, Default)]
pub struct Catalogue {
    resources: Vec<Arc<ApiResource>>,
    by_resource: HashMap<(Name, Name, Name), usize>,
    by_kind: HashMap<(Name, Name, Name), usize>,
    by_name: HashMap<String, Vec<usize>>,
}

impl Catalogue {
    pub fn builtin() -> Catalogue {
        Catalogue::new(builtin::resources())
    }

    /// A snapshot of these resources, in this order.
    pub fn new<R: Into<Arc<ApiResource>>>(resources: impl IntoIterator<Item = R>) -> Catalogue {
        let mut catalogue = Catalogue::default();
        for resource in resources {
            let resource = resource.into();
            let at = catalogue.resources.len();
            let key =
                |name: &Name| (resource.group.clone(), resource.version.clone(), name.clone());
            let before = catalogue.by_resource.insert(key(&resource.resource), at);
            assert!(before.is_none(), "duplicate resource {}", resource.group_resource());
            catalogue.by_kind.insert(key(&resource.kind), at);
            for name in resource.names() {
                catalogue.by_name.entry(name).or_default().push(at);
            }
            catalogue.resources.push(resource);
        }
        catalogue
    }

    pub fn resources(&self) -> &[Arc<ApiResource>] {
        &self.resources
    }

    /// The resource at `/apis/GROUP/VERSION/RESOURCE`.
    pub fn resource(
        &self,
        group: &str,
        version: &str,
        resource: &str,
    ) -> Option<&Arc<ApiResource>> {
        self.by_resource.get(&lookup_key(group, version, resource)).map(|at| &self.resources[*at])
    }

    pub fn kind(&self, group: &str, version: &str, kind: &str) -> Option<&Arc<ApiResource>> {
        self.by_kind.get(&lookup_key(group, version, kind)).map(|at| &self.resources[*at])
    }

    /// The resource of an object's `apiVersion` and `kind`.
    pub fn for_type_meta(&self, api_version: &str, kind: &str) -> Option<&Arc<ApiResource>> {
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        self.kind(group, version, kind)
    }

    /// The resource with this plural, singular or short name or kind, in any case, with or without
    /// `.GROUP`.
    pub fn find(&self, name: &str) -> Option<&Arc<ApiResource>> {
        let name = name.to_ascii_lowercase();
        let found = self.by_name.get(&name).and_then(|resources| resources.first());
        found.map(|at| &self.resources[*at])
    }

    /// The resources of a category such as `all`.
    pub fn category(&self, category: &str) -> impl Iterator<Item = &Arc<ApiResource>> {
        self.resources
            .iter()
            .filter(move |resource| resource.categories.iter().any(|known| known == category))
    }

    /// All groups with their versions; the core group first, then by name.
    pub fn group_versions(&self) -> Vec<GroupVersion> {
        let mut all: Vec<GroupVersion> =
            self.resources.iter().map(|resource| resource.group_version()).collect();
        all.sort();
        all.dedup();
        all
    }

    /// The resources of one group and version.
    pub fn in_group_version(&self, group: &str, version: &str) -> Vec<&Arc<ApiResource>> {
        self.resources
            .iter()
            .filter(|resource| resource.group == group && resource.version == version)
            .collect()
    }
}

fn lookup_key(group: &str, version: &str, name: &str) -> (Name, Name, Name) {
    // The map is keyed by `Cow`s, so a lookup has to allocate the names.
    (group.to_owned().into(), version.to_owned().into(), name.to_owned().into())
}

impl ApiResource {
    fn names(&self) -> Vec<String> {
        let mut names = vec![self.resource.to_string(), self.singular.to_string()];
        names.extend(self.short_names.iter().map(Name::to_string));
        names.push(self.kind.to_ascii_lowercase());
        if !self.group.is_empty() {
            names.push(format!("{}.{}", self.resource, self.group));
            names.push(format!("{}.{}", self.singular, self.group));
            names.push(format!("{}.{}.{}", self.resource, self.version, self.group));
        }
        names.retain(|name| !name.is_empty() && !name.starts_with('.'));
        names.sort();
        names.dedup();
        names
    }
}

#[cfg(test)]
mod tests {
    use kontiki_json::json;

    use super::*;

    #[test]
    fn resources_are_found_by_plural_singular_short_name_and_kind() {
        let catalogue = Catalogue::builtin();
        for name in ["deploy", "deployment", "Deployment", "deployments", "deployments.apps"] {
            assert_eq!(
                catalogue.find(name).map(|resource| resource.kind.as_ref()),
                Some("Deployment")
            );
        }
        assert_eq!(catalogue.find("po").map(|resource| resource.resource.as_ref()), Some("pods"));
        assert!(catalogue.find("nonsense").is_none());
        assert!(catalogue.resource("apps", "v1", "replicasets").is_some());
        assert!(catalogue.resource("", "v1", "replicasets").is_none());
        assert!(catalogue.for_type_meta("apps/v1", "ReplicaSet").is_some());
    }

    #[test]
    fn every_builtin_resource_is_complete() {
        for resource in Catalogue::builtin().resources() {
            assert_eq!(resource.list_kind, format!("{}List", resource.kind));
            let singular = resource.kind.to_ascii_lowercase();
            assert!(resource.singular == singular || resource.singular.is_empty(), "{singular}");
            assert!(resource.verbs.is_sorted(), "{}", resource.kind);
            let is_listable_or_creatable =
                resource.supports(None, "list") || resource.supports(None, "create");
            assert!(
                is_listable_or_creatable && !resource.supports(None, "fly"),
                "{}",
                resource.kind
            );
            assert_eq!(
                resource.scale.is_some(),
                resource.subresource("scale").is_some(),
                "{}",
                resource.kind
            );
        }
    }

    #[test]
    fn field_selectors_read_supported_fields() {
        let catalogue = Catalogue::builtin();
        let pods = catalogue.find("pods").expect("built in");
        let pod = json!({"metadata": {"name": "a"}, "spec": {"nodeName": "n1"}});
        assert_eq!(pods.field_value("spec.nodeName", &pod).as_deref(), Some("n1"));
        assert_eq!(pods.field_value("spec.hostNetwork", &pod).as_deref(), Some("false"));
        assert_eq!(pods.field_value("metadata.name", &pod).as_deref(), Some("a"));
        assert_eq!(pods.field_value("spec.foo", &pod), None);
        assert_eq!(pods.unsupported_field_label("x"), "field label not supported: x");
    }
}
