//! What kinds with a pod template and a selector have in common.

use kontiki_api::{
    field::{Error, Errors},
    k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector,
    names,
    selector::Selector,
    typed,
};
use kontiki_json::{Map, Value};

use super::{
    field::Field,
    go_struct::{GoField, GoType},
    pod_spec,
    validation::{Validate, parse_percent},
    value,
};

/// The update strategy of Deployments and DaemonSets, for error messages.
pub(super) const ROLLING_UPDATE_STRATEGY: &[GoField] = &[
    ("Type", "type", GoType::Text),
    (
        "RollingUpdate",
        "rollingUpdate",
        GoType::Struct(&[
            ("MaxUnavailable", "maxUnavailable", GoType::Number),
            ("MaxSurge", "maxSurge", GoType::Number),
        ]),
    ),
];

/// Sets the defaults of `template` in a spec.
pub(super) fn set_defaults(spec: &mut Value) {
    let template = value::child_or_insert(spec, "template");
    pod_spec::drop_init_container_annotations(value::child_or_insert(template, "metadata"));
    pod_spec::set_defaults(value::child_or_insert(template, "spec"));
}

/// Drops fields of disabled feature gates from `template` in a spec, unless the old spec has them.
pub(super) fn drop_disabled_fields(spec: &mut Value, old: Option<&Value>) {
    if let Some(pod) =
        value::child_mut(spec, "template").and_then(|one| value::child_mut(one, "spec"))
    {
        pod_spec::drop_disabled_fields(pod, old.map(|old| &old["template"]["spec"]));
    }
}

/// Validates a pod template.
pub(super) fn validate(errors: &mut Errors, template: &Field<'_>) {
    pod_spec::validate_template(errors, template);
}

/// Validates `selector` in a spec. `kind` is the name in upstream's message.
pub(super) fn validate_selector(errors: &mut Errors, spec: &Field<'_>, kind: &str) {
    let selector = spec.child("selector");
    if !selector.is_set() {
        return errors.required(&selector.path, "");
    }
    errors.validate_label_selector(&selector);
    validate_selector_not_empty(errors, &selector, kind);
}

/// Rejects a selector that selects all pods.
pub(super) fn validate_selector_not_empty(errors: &mut Errors, selector: &Field<'_>, kind: &str) {
    let lists = ["matchLabels", "matchExpressions"].map(|list| selector.child(list));
    if selector.is_set() && lists.iter().all(Field::is_empty) {
        let detail = format!("empty selector is invalid for {kind}");
        errors.invalid(&selector.path, selector_value(selector), &detail);
    }
}

/// A selector as error messages show it: with the fields in the order of upstream's struct.
pub(super) fn selector_value(selector: &Field<'_>) -> Value {
    if !selector.value.is_object() {
        return selector.value.clone();
    }
    let fields = ["matchLabels", "matchExpressions"].map(|field| (field, selector.child(field)));
    let given = fields.into_iter().filter(|(_, value)| value.is_set());
    given.map(|(name, value)| (name.to_owned(), value.value.clone())).collect::<Map>().into()
}

/// The selector must not change.
pub(super) fn validate_selector_immutable(errors: &mut Errors, new: &Field<'_>, old: &Field<'_>) {
    let [new, old] = [new, old].map(|object| object.child("spec").child("selector"));
    if new.value != old.value && !(new.is_empty() && old.is_empty()) {
        errors.push(Error::immutable(&new.path, selector_value(&new)));
    }
}

/// Parses a selector; an absent one selects nothing. `None` if it is invalid.
pub(super) fn parse_selector(selector: &Field<'_>) -> Option<Selector> {
    if !selector.is_set() {
        return Some(Selector::Nothing);
    }
    let selector = typed::label_selector(selector.value).ok()?;
    is_valid_selector(&selector).then(|| Selector::from_typed(Some(&selector)).ok()).flatten()
}

fn is_valid_selector(selector: &LabelSelector) -> bool {
    let label = |key: &str, values: &[String]| {
        names::qualified_name(key).is_empty()
            && values.iter().all(|value| names::label_value(value).is_empty())
    };
    let mut labels = selector.match_labels.iter().flatten();
    let mut expressions = selector.match_expressions.iter().flatten();
    labels.all(|(key, value)| label(key, std::slice::from_ref(value)))
        && expressions.all(|expression| {
            let values = expression.values.as_deref().unwrap_or_default();
            let lists_values = matches!(expression.operator.as_str(), "In" | "NotIn");
            lists_values != values.is_empty() && label(&expression.key, values)
        })
}

/// The selector must match the template's labels.
pub(super) fn validate_selector_matches(
    errors: &mut Errors,
    selector: &Selector,
    template: &Field<'_>,
) {
    let labels = template.child("metadata").child("labels");
    if !selector.matches(labels.value) {
        let detail = "`selector` does not match template `labels`";
        errors.invalid(&labels.path, labels.value.clone(), detail);
    }
}

/// The pods must restart always and have no deadline.
pub(super) fn validate_restart_policy_always(
    errors: &mut Errors,
    template: &Field<'_>,
    kind: &str,
) {
    let pod = template.child("spec");
    let restart = pod.child("restartPolicy");
    if restart.text() != "Always" {
        errors.push(Error::not_supported(&restart.path, restart.text(), &["Always"]));
    }
    let deadline = pod.child("activeDeadlineSeconds");
    if deadline.is_set() {
        let detail = format!("activeDeadlineSeconds in {kind} is not Supported");
        errors.forbidden(&deadline.path, &detail);
    }
}

/// Validates `selector` and `template` in the spec of a ReplicaSet or Deployment.
pub(super) fn validate_selector_and_template(errors: &mut Errors, spec: &Field<'_>) {
    validate_selector(errors, spec, "deployment");
    let (selector, template) = (spec.child("selector"), spec.child("template"));
    let Some(selects_by) = parse_selector(&selector) else {
        return errors.invalid(&selector.path, selector_value(&selector), "invalid label selector");
    };
    validate_selector_matches(errors, &selects_by, &template);
    validate(errors, &template);
    validate_restart_policy_always(errors, &template, "ReplicaSet");
}

/// The number in an int-or-percent value; 0 if it is invalid.
pub(super) fn int_or_percent_value(field: &Field<'_>) -> i64 {
    let text = field.text();
    let written = || parse_percent(text).map(i64::from).or_else(|| text.parse().ok());
    field.number().or_else(written).unwrap_or_default()
}

/// Warnings about a template, if it is new or changed.
pub(super) fn template_warnings(template: &Field<'_>, old: Option<&Value>) -> Vec<String> {
    if old == Some(template.value) { Vec::new() } else { pod_spec::template_warnings(template) }
}

/// [`template_warnings`] of a spec, and [`name_warnings`].
pub(super) fn warnings_with_name(object: &Field<'_>, old: Option<&Value>) -> Vec<String> {
    let mut warnings = name_warnings(object, old.is_none());
    let old = old.map(|old| &old["spec"]["template"]);
    warnings.extend(template_warnings(&object.child("spec").child("template"), old));
    warnings
}

/// Warnings about the name of a new object, from which the names of its pods are made.
pub(super) fn name_warnings(object: &Field<'_>, is_new: bool) -> Vec<String> {
    let name = object.child("metadata").child("name").text();
    let warnings = pod_spec::name_warning(name, "Pod names and hostnames");
    warnings.filter(|_| is_new).into_iter().collect()
}
