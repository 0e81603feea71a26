//! PodDisruptionBudgets.

use kontiki_api::field::Errors;
use kontiki_json::json;

use super::{
    conditions,
    field::Field,
    hooks::{SPEC_AND_STATUS, StrategyHooks},
    validation::Validate,
};

/// The strategy of `poddisruptionbudgets`.
pub(super) static STRATEGY: StrategyHooks = StrategyHooks {
    validate,
    validate_status_update: |errors, new, _| {
        conditions::validate(errors, &new.child("status").child("conditions"));
        let counts = ["disruptionsAllowed", "currentHealthy", "desiredHealthy", "expectedPods"];
        errors.validate_nonnegative_fields(&new.child("status"), &counts);
    },
    validate_name: kontiki_api::names::path_segment,
    requires_qualified_finalizers: false,
    allow_unconditional_update: false,
    ..SPEC_AND_STATUS
};

fn validate(errors: &mut Errors, budget: &Field<'_>) {
    let spec = budget.child("spec");
    let (min, max) = (spec.child("minAvailable"), spec.child("maxUnavailable"));
    if min.is_set() && max.is_set() {
        let detail = "minAvailable and maxUnavailable cannot be both set";
        // Printed as a Go struct.
        let shown = json!({
            "MinAvailable": min.value,
            "Selector": spec.child("selector").value,
            "MaxUnavailable": max.value,
            "UnhealthyPodEvictionPolicy": spec.child("unhealthyPodEvictionPolicy").value,
        });
        errors.invalid(&spec.path, shown, detail);
    }
    for field in [&min, &max] {
        errors.validate_int_or_percent(field);
        errors.validate_at_most_100_percent(field);
    }
    errors.validate_label_selector(&spec.child("selector"));
    let policies = ["AlwaysAllow", "IfHealthyBudget"];
    errors.validate_enum_if_set(&spec.child("unhealthyPodEvictionPolicy"), &policies);
}
