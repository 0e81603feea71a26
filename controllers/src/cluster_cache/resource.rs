//! How a resource is addressed in the API.

/// Group, version and names of a resource.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Resource {
    /// API group; empty for core.
    pub group: String,
    pub version: String,
    pub plural: String,
    pub kind: String,
    /// Whether it lives in namespaces.
    pub namespaced: bool,
}

impl Resource {
    /// The resource of a typed object.
    pub fn for_type<T: kontiki_api::Object>() -> Resource {
        Resource {
            group: T::GROUP.to_owned(),
            version: T::VERSION.to_owned(),
            plural: T::RESOURCE.to_owned(),
            kind: T::KIND.to_owned(),
            namespaced: T::NAMESPACED,
        }
    }

    /// `apiVersion` as objects carry it.
    pub fn api_version(&self) -> String {
        if self.group.is_empty() {
            self.version.clone()
        } else {
            format!("{}/{}", self.group, self.version)
        }
    }

    /// The path of the collection, or of one object if `name` is not empty.
    pub fn path(&self, namespace: &str, name: &str, subresource: Option<&str>) -> String {
        let mut path = if self.group.is_empty() {
            format!("/api/{}", self.version)
        } else {
            format!("/apis/{}/{}", self.group, self.version)
        };
        if self.namespaced && !namespace.is_empty() {
            path.push_str("/namespaces/");
            path.push_str(namespace);
        }
        let name = (!name.is_empty()).then_some(name);
        for part in [Some(self.plural.as_str()), name, subresource].into_iter().flatten() {
            path.push('/');
            path.push_str(part);
        }
        path
    }
}
