//! `podFailurePolicy` and `successPolicy` of Jobs.

use std::collections::BTreeSet;

use kontiki_api::{
    field::{Error, Errors},
    names,
};
use kontiki_json::Value;

use crate::kinds::{
    field::Field,
    go_struct::{self, GoField, GoType},
    validation::Validate,
    value,
};

const RULES_MAX: usize = 20;
const PATTERNS_MAX: usize = 20;
const EXIT_CODES_MAX: usize = 255;
const INDEXES_BYTES_MAX: usize = 64 << 10;

const SUCCESS_POLICY: &[GoField] = &[(
    "Rules",
    "rules",
    GoType::Struct(&[
        ("SucceededIndexes", "succeededIndexes", GoType::Optional),
        ("SucceededCount", "succeededCount", GoType::Optional),
    ]),
)];

/// Sets the defaults of the pod failure policy.
pub(in crate::kinds) fn set_pod_failure_policy_defaults(spec: &mut Value) {
    let Some(policy) = value::child_mut(spec, "podFailurePolicy") else { return };
    for rule in value::items_mut(policy, "rules") {
        for pattern in value::items_mut(rule, "onPodConditions") {
            value::set_default(pattern, "status", "True");
        }
    }
}

/// The allowed values of `podReplacementPolicy`.
pub(super) fn allowed_replacement_policies(spec: &Field<'_>) -> &'static [&'static str] {
    if spec.has("podFailurePolicy") { &["Failed"] } else { &["Failed", "TerminatingOrFailed"] }
}

pub(super) fn validate(errors: &mut Errors, spec: &Field<'_>) {
    let policy = spec.child("podFailurePolicy");
    let rules = policy.child("rules");
    if rules.len() > RULES_MAX {
        errors.push(Error::too_many(&rules.path, rules.len(), RULES_MAX));
    }
    rules.items().for_each(|rule| validate_failure_rule(errors, spec, &rule));
    let policy = spec.child("successPolicy");
    if !policy.is_set() {
        return;
    }
    if spec.child("completionMode").text() == "Indexed" {
        validate_success_rules(errors, spec, &policy.child("rules"));
    } else {
        let shown = go_struct::go_value(policy.value, SUCCESS_POLICY);
        errors.invalid(&policy.path, shown, "requires indexed completion mode");
    }
}

/// Like `Validate::validate_required_enum`, but the message about an empty value lists the valid
/// ones.
fn validate_required_enum(errors: &mut Errors, field: &Field<'_>, known: &[&str]) {
    if field.is_empty() {
        let known: Vec<String> = known.iter().map(|word| format!("{word:?}")).collect();
        errors.required(&field.path, &format!("valid values: [{}]", known.join(" ")));
    } else {
        errors.validate_enum(field, known);
    }
}

fn validate_failure_rule(errors: &mut Errors, spec: &Field<'_>, rule: &Field<'_>) {
    let action = rule.child("action");
    validate_required_enum(errors, &action, &["Count", "FailIndex", "FailJob", "Ignore"]);
    if action.text() == "FailIndex" && !spec.has("backoffLimitPerIndex") {
        let detail = "requires the backoffLimitPerIndex to be set";
        errors.invalid(&action.path, "FailIndex", detail);
    }
    let (codes, conditions) = (rule.child("onExitCodes"), rule.child("onPodConditions"));
    if codes.is_set() {
        validate_exit_codes(errors, spec, &codes);
    }
    if conditions.len() > PATTERNS_MAX {
        errors.push(Error::too_many(&conditions.path, conditions.len(), PATTERNS_MAX));
    }
    for pattern in conditions.items() {
        errors.validate_format(&pattern.child("type"), names::qualified_name);
        validate_required_enum(errors, &pattern.child("status"), &["False", "True", "Unknown"]);
    }
    let detail = match (codes.is_set(), !conditions.is_empty()) {
        (true, true) => "specifying both OnExitCodes and OnPodConditions is not supported",
        (false, false) => "specifying one of OnExitCodes and OnPodConditions is required",
        _ => return,
    };
    errors.push(Error::invalid_whole(&rule.path, detail));
}

fn validate_exit_codes(errors: &mut Errors, spec: &Field<'_>, codes: &Field<'_>) {
    let operator = codes.child("operator");
    validate_required_enum(errors, &operator, &["In", "NotIn"]);
    let container = codes.child("containerName");
    if container.is_set() {
        let pod = spec.child("template").child("spec");
        let known = ["containers", "initContainers"].iter().any(|list| {
            pod.child(list).items().any(|item| item.child("name").text() == container.text())
        });
        if !known {
            let detail = "must be one of the container or initContainer names in the pod template";
            errors.invalid(&container.path, container.text(), detail);
        }
    }
    let values = codes.child("values");
    if values.is_empty() {
        errors.invalid(&values.path, values.value.clone(), "at least one value is required");
    } else if values.len() > EXIT_CODES_MAX {
        errors.push(Error::too_many(&values.path, values.len(), EXIT_CODES_MAX));
    }
    let mut seen = BTreeSet::new();
    for value in values.items() {
        let code = value.number().unwrap_or_default();
        if operator.text() == "In" && code == 0 {
            errors.invalid(&value.path, 0, "must not be 0 for the In operator");
        }
        if !seen.insert(code) {
            errors.push(Error::duplicate(&value.path, code));
        }
    }
    if !values.items().map(|value| value.number()).is_sorted() {
        errors.invalid(&values.path, values.value.clone(), "must be ordered");
    }
}

fn validate_success_rules(errors: &mut Errors, spec: &Field<'_>, rules: &Field<'_>) {
    if rules.is_empty() {
        let detail = "at least one rules must be specified when the successPolicy is specified";
        errors.required(&rules.path, detail);
    }
    if rules.len() > RULES_MAX {
        errors.push(Error::too_many(&rules.path, rules.len(), RULES_MAX));
    }
    let completions = spec.child("completions").number().unwrap_or_default();
    for rule in rules.items() {
        let (count, indexes) = (rule.child("succeededCount"), rule.child("succeededIndexes"));
        if !count.is_set() && !indexes.is_set() {
            let detail = "at least one of succeededCount or succeededIndexes must be specified";
            errors.required(&rule.path, detail);
        }
        if indexes.text().len() > INDEXES_BYTES_MAX {
            errors.push(Error::too_long(&indexes.path, INDEXES_BYTES_MAX));
        }
        let named = count_indexes(indexes.text(), completions);
        if let Err(message) = &named {
            let detail = format!("error parsing succeededIndexes: {message}");
            errors.invalid(&indexes.path, indexes.text(), &detail);
        }
        errors.validate_nonnegative_fields(&rule, &["succeededCount"]);
        let Some(succeeded) = count.number() else { continue };
        let mut at_most = |max: i64, what: &str| {
            if succeeded > max {
                let detail = format!("must be less than or equal to {max} (the number of {what})");
                errors.invalid(&count.path, succeeded, &detail);
            }
        };
        at_most(completions, "specified completions");
        if indexes.is_set() {
            let what = "indexes in the specified succeededIndexes field";
            at_most(named.unwrap_or_default(), what);
        }
    }
}

/// Counts the indexes in a text such as `1,3-5,7`.
fn count_indexes(text: &str, completions: i64) -> Result<i64, String> {
    let read = |text: &str| {
        let index: i64 = text
            .parse()
            .map_err(|_| format!("cannot convert string to integer for index: {text:?}"))?;
        if index < completions { Ok(index) } else { Err(format!("too large index: {text:?}")) }
    };
    let increasing = |before: i64, index: i64| {
        let message = || format!("non-increasing order, previous: {before}, current: {index}");
        if before < index { Ok(()) } else { Err(message()) }
    };
    let (mut total, mut last) = (0, None);
    for interval in text.split(',').filter(|_| !text.is_empty()) {
        let (first, end) = match interval.split('-').collect::<Vec<_>>().as_slice() {
            [one] => (read(one)?, read(one)?),
            [first, end] => {
                let (first, end) = (read(first)?, read(end)?);
                increasing(first, end)?;
                (first, end)
            }
            _ => {
                return Err(format!(
                    "the fragment {interval:?} violates the requirement that an index interval can \
                     have at most two parts separated by '-'"
                ));
            }
        };
        if let Some(last) = last {
            increasing(last, first)?;
        }
        total += end - first + 1;
        last = Some(end);
    }
    Ok(total)
}

#[cfg(test)]
mod tests {
    use super::count_indexes;

    #[test]
    fn job_indexes_are_counted_and_validated() {
        assert_eq!(count_indexes("", 9), Ok(0));
        assert_eq!(count_indexes("1,3-5,7", 9), Ok(5));
        let cases = [
            ("1,1", "non-increasing order, previous: 1, current: 1"),
            ("5-3", "non-increasing order, previous: 5, current: 3"),
            ("9", "too large index: \"9\""),
            ("a", "cannot convert string to integer for index: \"a\""),
        ];
        for (text, expected) in cases {
            assert_eq!(count_indexes(text, 9), Err(expected.to_owned()), "{text}");
        }
    }
}
