//! The documents by which the API server describes its resources.

use serde::Deserialize;

/// The document at `/apis`.
#[derive(Clone, Debug, Default, Deserialize)]
pub struct GroupList {
    #[serde(default)]
    groups: Vec<Group>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Group {
    preferred_version: GroupVersion,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct GroupVersion {
    group_version: String,
}

impl GroupList {
    /// `v1` and the preferred version of every group, such as `apps/v1`.
    pub fn preferred_versions(self) -> impl Iterator<Item = String> {
        let groups = self.groups.into_iter().map(|group| group.preferred_version.group_version);
        std::iter::once("v1".to_owned()).chain(groups)
    }
}

/// The path of the [`ResourceList`] of `v1`, `apps/v1` and so on.
pub fn path(group_version: &str) -> String {
    let root = if group_version.contains('/') { "apis" } else { "api" };
    format!("/{root}/{group_version}")
}

/// The resources of one version of a group.
#[derive(Clone, Debug, Deserialize)]
pub struct ResourceList {
    resources: Vec<ApiResource>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ApiResource {
    /// Plural name, as in paths.
    pub name: String,
    /// Singular name; may be empty.
    #[serde(default)]
    pub singular_name: String,
    /// Whether its objects live in namespaces.
    pub namespaced: bool,
    pub kind: String,
    /// Names such as `deploy`.
    #[serde(default)]
    pub short_names: Vec<String>,
    /// Groups of resources such as `all`.
    #[serde(default)]
    pub categories: Vec<String>,
    /// What can be done with its objects.
    #[serde(default)]
    pub verbs: Vec<String>,
}

impl ResourceList {
    /// The resources without their subresources.
    pub fn resources(self) -> impl Iterator<Item = ApiResource> {
        self.resources.into_iter().filter(|resource| !resource.name.contains('/'))
    }
}

#[cfg(test)]
mod tests {
    use kontiki_json::json;

    use super::*;

    #[test]
    fn core_group_comes_first_and_has_its_own_path() {
        let group = json!({"name": "apps", "preferredVersion": {"groupVersion": "apps/v1"}});
        let list: GroupList = kontiki_json::from_value(json!({"groups": [group]})).unwrap();
        let paths: Vec<String> = list.preferred_versions().map(|version| path(&version)).collect();
        assert_eq!(paths, ["/api/v1", "/apis/apps/v1"]);
    }
}
