//! ResourceClaims and ResourceClaimTemplates, whose specs cannot change.

use kontiki_api::field::Errors;
use kontiki_json::Value;

use super::{claim_status, request};
use crate::kinds::{
    claim_template,
    field::Field,
    hooks::{DEFAULT_HOOKS, StrategyHooks},
    validation::Validate,
    value,
};

/// The strategy of `resourceclaims`.
pub(in crate::kinds) static RESOURCE_CLAIMS: StrategyHooks = StrategyHooks {
    set_defaults: |claim| {
        if let Some(spec) = value::child_mut(claim, "spec") {
            request::set_defaults(spec);
        }
    },
    validate: |errors, claim| request::validate_spec(errors, &claim.child("spec")),
    validate_existing: Some(|_, _| {}),
    validate_update: validate_immutable_spec,
    prepare_for_status_update: claim_status::drop_deallocated,
    validate_status_update: claim_status::validate_update,
    has_status: true,
    status_metadata: &[],
    returns_deleted_object: true,
    ..DEFAULT_HOOKS
};

/// The strategy of `resourceclaimtemplates`.
pub(in crate::kinds) static RESOURCE_CLAIM_TEMPLATES: StrategyHooks = StrategyHooks {
    set_defaults: |template: &mut Value| {
        if let Some(spec) = value::child_mut(template, "spec")
            && let Some(claim) = value::child_mut(spec, "spec")
        {
            request::set_defaults(claim);
        }
    },
    validate: |errors, template| {
        let spec = template.child("spec");
        claim_template::validate_metadata(errors, &spec.child("metadata"));
        request::validate_spec(errors, &spec.child("spec"));
    },
    validate_update: validate_immutable_spec,
    returns_deleted_object: true,
    ..DEFAULT_HOOKS
};

fn validate_immutable_spec(errors: &mut Errors, new: &Field<'_>, old: &Field<'_>) {
    errors.validate_immutable(&new.child("spec"), &old.child("spec"));
}
