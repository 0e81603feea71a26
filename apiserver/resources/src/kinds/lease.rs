//! Leases.

use kontiki_api::{field::Errors, names};
use kontiki_json::Value;

use super::{
    field::Field,
    hooks::{DEFAULT_HOOKS, StrategyHooks},
    validation::Validate,
    value,
};

/// The strategy of `leases`.
pub(super) static STRATEGY: StrategyHooks = StrategyHooks {
    prepare_for_create: |object, _| drop_disabled_fields(object, &Value::Null),
    prepare_for_update: drop_disabled_fields,
    validate,
    requires_qualified_finalizers: false,
    allow_create_on_update: true,
    allow_unconditional_update: false,
    ..DEFAULT_HOOKS
};

/// Drops the fields of the feature gate `CoordinatedLeaderElection`, which is off, unless the old
/// object has them.
fn drop_disabled_fields(object: &mut Value, old: &Value) {
    let Some(spec) = value::child_mut(object, "spec") else { return };
    for field in ["strategy", "preferredHolder"] {
        if old["spec"][field].is_null() {
            value::remove(spec, field);
        }
    }
}

fn validate(errors: &mut Errors, lease: &Field<'_>) {
    let spec = lease.child("spec");
    let duration = spec.child("leaseDurationSeconds");
    if let Some(seconds) = duration.number().filter(|seconds| *seconds <= 0) {
        errors.invalid(&duration.path, seconds, "must be greater than 0");
    }
    errors.validate_nonnegative(&spec.child("leaseTransitions"));
    let (strategy, holder) = (spec.child("strategy"), spec.child("preferredHolder"));
    errors.validate_format_if_set(&strategy, names::qualified_name);
    if !holder.is_empty() && strategy.is_empty() {
        errors.forbidden(&holder.path, "may only be specified if `strategy` is defined");
    }
}
