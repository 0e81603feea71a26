//! RuntimeClasses.

use kontiki_api::{field::Error, names};
use kontiki_json::json;

use super::{
    common_warnings,
    hooks::{DEFAULT_HOOKS, StrategyHooks},
    resource_names, tolerations,
    validation::Validate,
};

/// The strategy of `runtimeclasses`.
pub(super) static STRATEGY: StrategyHooks = StrategyHooks {
    validate: |errors, class| {
        errors.validate_required_format(&class.child("handler"), names::dns1123_label);
        let overhead = class.child("overhead");
        // Upstream validates the overhead as limits of a container, and names them in errors.
        let limits = overhead.path.child("limits");
        for (name, quantity) in overhead.child("podFixed").entries() {
            let at = limits.key(name);
            errors.invalid_each(
                &at,
                name,
                resource_names::limit_resource_name_errors("Container", name),
            );
            resource_names::validate_amount(errors, &at, name, quantity.value);
        }
        let scheduling = class.child("scheduling");
        errors.validate_labels(&scheduling.child("nodeSelector"));
        let tolerations = scheduling.child("tolerations");
        tolerations::validate(errors, &tolerations);
        let mut seen = Vec::new();
        for item in tolerations.items() {
            let key = ["key", "operator", "value", "effect"].map(|field| item.child(field).text());
            if seen.contains(&key) {
                // Printed as a Go struct.
                let shown = json!({
                    "Key": key[0], "Operator": key[1], "Value": key[2], "Effect": key[3],
                    "TolerationSeconds": item.child("tolerationSeconds").value,
                });
                errors.push(Error::duplicate(&item.path, shown));
            }
            seen.push(key);
        }
    },
    validate_update: |errors, new, old| {
        errors.validate_immutable(&new.child("handler"), &old.child("handler"))
    },
    warnings: |class, _| {
        let labels = class.child("scheduling").child("nodeSelector");
        let advised =
            labels.entries().filter_map(|(label, _)| common_warnings::deprecated_node_label(label));
        advised.map(|advice| format!("{}: {advice}", labels.path)).collect()
    },
    requires_qualified_finalizers: false,
    allow_unconditional_update: false,
    allow_create_on_update: true,
    ..DEFAULT_HOOKS
};
