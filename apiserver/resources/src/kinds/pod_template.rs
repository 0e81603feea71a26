//! PodTemplates.

use super::{
    hooks::{DEFAULT_HOOKS, StrategyHooks},
    pod_template_spec,
};

/// The strategy of `podtemplates`.
pub(super) static STRATEGY: StrategyHooks = StrategyHooks {
    set_defaults: pod_template_spec::set_defaults,
    prepare_for_create: |object, _| pod_template_spec::drop_disabled_fields(object, None),
    prepare_for_update: |object, old| pod_template_spec::drop_disabled_fields(object, Some(old)),
    validate: |errors, object| pod_template_spec::validate(errors, &object.child("template")),
    warnings: |object, old| {
        pod_template_spec::template_warnings(
            &object.child("template"),
            old.map(|old| &old["template"]),
        )
    },
    has_generation: true,
    returns_deleted_object: true,
    ..DEFAULT_HOOKS
};
