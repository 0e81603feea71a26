//! Builder functions for the table of built-in resources.

use crate::catalogue::{
    ApiResource, GroupVersion, Name, ScalePaths, Scope, SelectableField, Subresource,
};

/// A group and a version in the table.
pub(super) type GroupVersionName = (&'static str, &'static str);

const ALL: &[&str] =
    &["create", "delete", "deletecollection", "get", "list", "patch", "update", "watch"];
pub(super) const ALL_BUT_COLLECTION: &[&str] =
    &["create", "delete", "get", "list", "patch", "update", "watch"];
pub(super) const EDIT: &[&str] = &["get", "patch", "update"];
pub(super) const CONNECT: &[&str] = &["create", "get"];
pub(super) const PROXY: &[&str] = &["create", "delete", "get", "patch", "update"];

pub(super) fn resource(
    (group, version): GroupVersionName,
    kind: &'static str,
    plural: &'static str,
    scope: Scope,
) -> ApiResource {
    ApiResource {
        group: group.into(),
        version: version.into(),
        resource: plural.into(),
        singular: kind.to_ascii_lowercase().into(),
        kind: kind.into(),
        list_kind: format!("{kind}List").into(),
        scope,
        short_names: Vec::new(),
        categories: Vec::new(),
        verbs: names(ALL),
        subresources: Vec::new(),
        selectable_fields: Vec::new(),
        scale: None,
        storage_version: None,
        deprecation_warning: None,
        schema: None,
    }
}

fn names(verbs: &[&'static str]) -> Vec<Name> {
    verbs.iter().map(|word| Name::from(*word)).collect()
}

fn path(dotted: &'static str) -> Vec<Name> {
    dotted.split('.').map(Name::from).collect()
}

impl ApiResource {
    pub(super) fn short(mut self, name: &'static str) -> ApiResource {
        self.short_names.push(name.into());
        self
    }

    /// Has no singular name of its own, because a core resource has the same plural.
    pub(super) fn without_singular(mut self) -> ApiResource {
        self.singular = "".into();
        self
    }

    pub(super) fn category(mut self, name: &'static str) -> ApiResource {
        self.categories.push(name.into());
        self
    }

    pub(super) fn verbs(mut self, verbs: &[&'static str]) -> ApiResource {
        self.verbs = names(verbs);
        self
    }

    /// The subresource `status`, which has the kind of the resource.
    pub(super) fn status(self) -> ApiResource {
        let kind = self.kind.clone();
        self.named_sub("status", kind, EDIT)
    }

    /// The subresource `scale`, with the fields that all built-in kinds share.
    pub(super) fn scale(mut self) -> ApiResource {
        self.scale = Some(ScalePaths {
            spec_replicas: path("spec.replicas"),
            status_replicas: path("status.replicas"),
            label_selector: Some(path("spec.selector")),
        });
        self.sub_in("scale", ("autoscaling", "v1"), "Scale", EDIT)
    }

    /// Objects are stored in this group and version.
    pub(super) fn stored_in(mut self, (group, version): GroupVersionName) -> ApiResource {
        self.storage_version = Some(GroupVersion { group: group.into(), version: version.into() });
        self
    }

    /// The resource is deprecated; clients get this warning.
    pub(super) fn deprecated(mut self, warning: &'static str) -> ApiResource {
        self.deprecation_warning = Some(warning.into());
        self
    }

    fn named_sub(mut self, name: &'static str, kind: Name, verbs: &[&'static str]) -> ApiResource {
        self.subresources.push(Subresource {
            name: name.into(),
            kind,
            group_version: None,
            verbs: names(verbs),
        });
        self
    }

    pub(super) fn sub(
        self,
        name: &'static str,
        kind: &'static str,
        verbs: &[&'static str],
    ) -> ApiResource {
        self.named_sub(name, kind.into(), verbs)
    }

    pub(super) fn sub_in(
        mut self,
        name: &'static str,
        (group, version): GroupVersionName,
        kind: &'static str,
        verbs: &[&'static str],
    ) -> ApiResource {
        let kind_in = Some(GroupVersion { group: group.into(), version: version.into() });
        self.subresources.push(Subresource {
            name: name.into(),
            kind: kind.into(),
            group_version: kind_in,
            verbs: names(verbs),
        });
        self
    }

    pub(super) fn field(self, label: &'static str) -> ApiResource {
        self.either(label, &[label])
    }

    pub(super) fn flag(self, label: &'static str) -> ApiResource {
        self.or(label, "false")
    }

    pub(super) fn count(self, label: &'static str) -> ApiResource {
        self.or(label, "0")
    }

    fn or(self, label: &'static str, absent: &'static str) -> ApiResource {
        self.at(label, label, absent)
    }

    /// A selectable field whose label differs from its path.
    pub(super) fn at(
        mut self,
        label: &'static str,
        dotted: &'static str,
        absent: &'static str,
    ) -> ApiResource {
        self.selectable_fields.push(SelectableField {
            label: label.into(),
            paths: vec![path(dotted)],
            default: absent.into(),
        });
        self
    }

    pub(super) fn either(mut self, label: &'static str, paths: &[&'static str]) -> ApiResource {
        self.selectable_fields.push(SelectableField {
            label: label.into(),
            paths: paths.iter().map(|dotted| path(dotted)).collect(),
            default: "".into(),
        });
        self
    }
}
