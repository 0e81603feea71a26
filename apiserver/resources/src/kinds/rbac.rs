//! Roles, ClusterRoles and their bindings.

use kontiki_api::{
    field::{Errors, Path},
    names,
};
use kontiki_json::{Value, json};

use super::{
    field::Field,
    hooks::{DEFAULT_HOOKS, StrategyHooks},
    validation::Validate,
    value,
};

const API_GROUP: &str = "rbac.authorization.k8s.io";
const SUBJECT_KINDS: &[&str] = &["ServiceAccount", "User", "Group"];

const RBAC_HOOKS: StrategyHooks = StrategyHooks {
    validate_name: names::path_segment,
    allow_create_on_update: true,
    ..DEFAULT_HOOKS
};

/// The strategy of `roles`.
pub(super) static ROLES: StrategyHooks =
    StrategyHooks { validate: |errors, role| validate_rules(errors, role, true), ..RBAC_HOOKS };

/// The strategy of `clusterroles`.
pub(super) static CLUSTER_ROLES: StrategyHooks = StrategyHooks {
    validate: |errors, role| {
        validate_rules(errors, role, false);
        validate_aggregation_rule(errors, &role.child("aggregationRule"));
    },
    ..RBAC_HOOKS
};

const BINDING_HOOKS: StrategyHooks = StrategyHooks {
    set_defaults: set_binding_defaults,
    validate_update: validate_role_ref_unchanged,
    ..RBAC_HOOKS
};

/// The strategy of `rolebindings`.
pub(super) static ROLE_BINDINGS: StrategyHooks = StrategyHooks {
    validate: |errors, binding| validate_binding(errors, binding, &["Role", "ClusterRole"], true),
    ..BINDING_HOOKS
};

/// The strategy of `clusterrolebindings`.
pub(super) static CLUSTER_ROLE_BINDINGS: StrategyHooks = StrategyHooks {
    validate: |errors, binding| validate_binding(errors, binding, &["ClusterRole"], false),
    ..BINDING_HOOKS
};

fn validate_rules(errors: &mut Errors, role: &Field<'_>, namespaced: bool) {
    role.child("rules").items().for_each(|rule| validate_rule(errors, &rule, namespaced));
}

fn validate_rule(errors: &mut Errors, rule: &Field<'_>, namespaced: bool) {
    let [verbs, groups, resources, names, urls] =
        ["verbs", "apiGroups", "resources", "resourceNames", "nonResourceURLs"]
            .map(|field| rule.child(field));
    if verbs.is_empty() {
        errors.required(&verbs.path, "verbs must contain at least one value");
    }
    if !urls.is_empty() {
        if namespaced {
            let detail = "namespaced rules cannot apply to non-resource URLs";
            errors.invalid(&urls.path, urls.value.clone(), detail);
        }
        if ![groups, resources, names].iter().all(Field::is_empty) {
            let detail = "rules cannot apply to both regular resources and non-resource URLs";
            errors.invalid(&urls.path, urls.value.clone(), detail);
        }
        return;
    }
    if groups.is_empty() {
        errors.required(&groups.path, "resource rules must supply at least one api group");
    }
    if resources.is_empty() {
        errors.required(&resources.path, "resource rules must supply at least one resource");
    }
}

fn validate_aggregation_rule(errors: &mut Errors, rule: &Field<'_>) {
    if !rule.is_set() {
        return;
    }
    let selectors = rule.child("clusterRoleSelectors");
    if selectors.is_empty() {
        let detail = "at least one clusterRoleSelector required if aggregationRule is non-nil";
        errors.required(&selectors.path, detail);
    }
    for selector in selectors.items() {
        let before = errors.iter().len();
        errors.validate_label_selector(&selector);
        if errors.iter().len() > before {
            errors.invalid(&selector.path, Value::Null, "invalid label selector.");
        }
    }
}

fn set_binding_defaults(object: &mut Value) {
    if let Some(role) = value::child_mut(object, "roleRef") {
        value::set_default(role, "apiGroup", API_GROUP);
    }
    for subject in value::items_mut(object, "subjects") {
        if matches!(value::text(subject, "kind"), "User" | "Group") {
            value::set_default(subject, "apiGroup", API_GROUP);
        }
    }
}

fn validate_binding(
    errors: &mut Errors,
    binding: &Field<'_>,
    role_kinds: &[&str],
    namespaced: bool,
) {
    let role = binding.child("roleRef");
    errors.validate_enum(&role.child("apiGroup"), &[API_GROUP]);
    errors.validate_enum(&role.child("kind"), role_kinds);
    errors.validate_required_format(&role.child("name"), names::path_segment);
    for subject in binding.child("subjects").items() {
        validate_subject(errors, &subject, namespaced);
    }
}

fn validate_subject(errors: &mut Errors, subject: &Field<'_>, namespaced: bool) {
    let [kind, name, group, namespace] =
        ["kind", "name", "apiGroup", "namespace"].map(|field| subject.child(field));
    if name.is_empty() {
        errors.required(&name.path, "");
    }
    match kind.text() {
        "ServiceAccount" => {
            errors.validate_optional_format(&name, names::dns1123_subdomain);
            if !group.is_empty() {
                errors.validate_enum(&group, &[""]);
            }
            // In a RoleBinding it defaults to the binding's namespace.
            if namespace.is_empty() && !namespaced {
                errors.required(&namespace.path, "");
            }
        }
        "User" | "Group" => errors.validate_enum(&group, &[API_GROUP]),
        _ => errors.validate_enum(&kind, SUBJECT_KINDS),
    }
}

fn validate_role_ref_unchanged(errors: &mut Errors, new: &Field<'_>, old: &Field<'_>) {
    let (new, old) = (new.child("roleRef"), old.child("roleRef"));
    if new.value != old.value {
        // The fields in the order of upstream's struct.
        let [group, kind, name] = ["apiGroup", "kind", "name"].map(|field| new.child(field).text());
        let value = json!({"apiGroup": group, "kind": kind, "name": name});
        errors.invalid(&Path::new("roleRef"), value, "cannot change roleRef");
    }
}
