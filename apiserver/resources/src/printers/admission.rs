//! Admission policies, their bindings and configurations of webhooks.

use jiff::Timestamp;
use kontiki_api::meta;
use kontiki_json::Value;

use super::{Printer, age_of, column, number};

pub(super) const VALIDATING_POLICY: Printer = Printer {
    columns: &[column("Name"), number("Validations"), column("ParamKind"), column("Age")],
    cells: |policy, now| policy_cells(policy, "validations", now),
};

pub(super) const MUTATING_POLICY: Printer = Printer {
    columns: &[column("Name"), number("Mutations"), column("ParamKind"), column("Age")],
    cells: |policy, now| policy_cells(policy, "mutations", now),
};

fn policy_cells(policy: &Value, rules: &str, now: Timestamp) -> Vec<Value> {
    let spec = &policy["spec"];
    let text = |field: &str| spec["paramKind"][field].as_str().unwrap_or_default();
    let kind = if spec["paramKind"].is_null() {
        "<unset>".to_owned()
    } else {
        format!("{}/{}", text("apiVersion"), text("kind"))
    };
    vec![
        meta::name(policy).into(),
        spec[rules].as_array().map_or(0, Vec::len).into(),
        kind.into(),
        age_of(policy, now),
    ]
}

pub(super) const POLICY_BINDING: Printer = Printer {
    columns: &[column("Name"), column("PolicyName"), column("ParamRef"), column("Age")],
    cells: |binding, now| {
        let spec = &binding["spec"];
        vec![
            meta::name(binding).into(),
            spec["policyName"].as_str().unwrap_or_default().into(),
            param_ref(&spec["paramRef"]).into(),
            age_of(binding, now),
        ]
    },
};

pub(super) const WEBHOOKS: Printer = Printer {
    columns: &[column("Name"), number("Webhooks"), column("Age")],
    cells: |configuration, now| {
        vec![
            meta::name(configuration).into(),
            configuration["webhooks"].as_array().map_or(0, Vec::len).into(),
            age_of(configuration, now),
        ]
    },
};

/// The referenced parameters; without a namespace, those of any.
fn param_ref(param: &Value) -> String {
    let name = param["name"].as_str().unwrap_or_default();
    if !name.is_empty() {
        let namespace = param["namespace"].as_str().filter(|namespace| !namespace.is_empty());
        return format!("{}/{name}", namespace.unwrap_or("*"));
    }
    match &param["selector"] {
        Value::Null => "<unset>".to_owned(),
        selector => go_selector(selector),
    }
}

/// A label selector as Go prints it.
fn go_selector(selector: &Value) -> String {
    let mut labels: Vec<String> = selector["matchLabels"]
        .as_object()
        .into_iter()
        .flatten()
        .map(|(key, value)| format!("{key}: {},", value.as_str().unwrap_or_default()))
        .collect();
    labels.sort();
    let expression = |expression: &Value| {
        let text = |field: &str| expression[field].as_str().unwrap_or_default();
        let values = expression["values"].as_array().into_iter().flatten();
        let values: Vec<&str> = values.filter_map(Value::as_str).collect();
        format!(
            "LabelSelectorRequirement{{Key:{},Operator:{},Values:[{}],}},",
            text("key"),
            text("operator"),
            values.join(" ")
        )
    };
    let expressions = selector["matchExpressions"].as_array().into_iter().flatten();
    format!(
        "&LabelSelector{{MatchLabels:map[string]string{{{}}},\
         MatchExpressions:[]LabelSelectorRequirement{{{}}},}}",
        labels.concat(),
        expressions.map(expression).collect::<String>()
    )
}
