//! PriorityClasses.

use kontiki_api::{field::Errors, meta};
use kontiki_json::Value;

use super::{
    field::Field,
    hooks::{DEFAULT_HOOKS, StrategyHooks},
    validation::Validate,
    value,
};

/// The highest value of a class that users create.
const HIGHEST_USER_DEFINABLE_PRIORITY: i64 = 1_000_000_000;
/// The built-in classes: name, value and description.
pub const SYSTEM_PRIORITY_CLASSES: [(&str, i64, &str); 2] = [
    (
        "system-node-critical",
        2_000_001_000,
        "Used for system critical pods that must not be moved from their current node.",
    ),
    (
        "system-cluster-critical",
        2_000_000_000,
        "Used for system critical pods that must run in the cluster, but can be moved to another \
         node if necessary.",
    ),
];

/// The strategy of `priorityclasses`.
pub(super) static STRATEGY: StrategyHooks = StrategyHooks {
    set_defaults: |object: &mut Value| {
        value::set_default_if_absent(object, "preemptionPolicy", "PreemptLowerPriority")
    },
    validate,
    validate_update: |errors, new, old| {
        let (now, was) = (new.child("value"), old.child("value"));
        if now.number().unwrap_or_default() != was.number().unwrap_or_default() {
            errors.forbidden(&now.path, "may not be changed in an update.");
        }
        errors.validate_immutable(&new.child("preemptionPolicy"), &old.child("preemptionPolicy"));
    },
    has_generation: true,
    ..DEFAULT_HOOKS
};

fn validate(errors: &mut Errors, class: &Field<'_>) {
    let (name, value) = (meta::name(class.value), class.child("value"));
    let number = value.number().unwrap_or_default();
    if name.starts_with("system-") {
        let known = SYSTEM_PRIORITY_CLASSES.iter().find(|(system, ..)| *system == name);
        let error = match known {
            None => Some(format!("{name} is not a known system priority class")),
            Some((_, expected, _)) if *expected != number => {
                Some(format!("value of {name} PriorityClass must be {expected}"))
            }
            Some(_) if class.child("globalDefault").is_true() => {
                Some(format!("globalDefault of {name} PriorityClass must be false"))
            }
            Some(_) => None,
        };
        if let Some(error) = error {
            let detail = format!(
                "priority class names with 'system-' prefix are reserved for system use only. \
                 error: {error}"
            );
            errors.forbidden(&class.child("metadata").child("name").path, &detail);
        }
    } else if number > HIGHEST_USER_DEFINABLE_PRIORITY {
        let detail = format!(
            "maximum allowed value of a user defined priority is {HIGHEST_USER_DEFINABLE_PRIORITY}"
        );
        errors.forbidden(&value.path, &detail);
    }
    let policy = class.child("preemptionPolicy");
    if policy.is_set() {
        errors.validate_required_enum(&policy, &["PreemptLowerPriority", "Never"]);
    }
}
