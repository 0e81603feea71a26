//! API priority and fairness: FlowSchemas and PriorityLevelConfigurations.

use kontiki_api::{
    field::{Error, Errors},
    names,
};
use kontiki_json::{Value, json};

use super::{
    field::Field,
    hooks::{SPEC_AND_STATUS, StrategyHooks},
    validation::Validate,
    value,
};

const VERBS: [&str; 9] =
    ["create", "delete", "deletecollection", "get", "list", "patch", "proxy", "update", "watch"];
const PRECEDENCE_MAX: i64 = 10_000;
const QUEUES_MAX: i64 = 10_000_000;
/// The bits of a flow's hash that shuffle sharding may use.
const HAND_BITS_MAX: f64 = 60.0;

/// The strategy of `flowschemas`.
pub(super) static FLOW_SCHEMAS: StrategyHooks = StrategyHooks {
    validate_name: names::dns1123_subdomain,
    set_defaults: |object: &mut Value| {
        let spec = value::child_or_insert(object, "spec");
        if spec["matchingPrecedence"].as_i64().unwrap_or_default() == 0 {
            value::set(spec, "matchingPrecedence", 1000);
        }
        for rule in value::items_mut(spec, "rules") {
            for subject in value::items_mut(rule, "subjects") {
                if value::text(subject, "kind") == "ServiceAccount" {
                    value::child_or_insert(subject, "serviceAccount");
                }
            }
        }
    },
    validate: validate_flow_schema,
    status_metadata: &[],
    ..SPEC_AND_STATUS
};

/// The strategy of `prioritylevelconfigurations`.
pub(super) static PRIORITY_LEVELS: StrategyHooks = StrategyHooks {
    set_defaults: |object: &mut Value| {
        let spec = value::child_or_insert(object, "spec");
        if let Some(exempt) = value::child_mut(spec, "exempt") {
            value::set_default(exempt, "nominalConcurrencyShares", 0);
            value::set_default(exempt, "lendablePercent", 0);
        }
        if let Some(limited) = value::child_mut(spec, "limited") {
            value::set_default(limited, "nominalConcurrencyShares", 30);
            value::set_default(limited, "lendablePercent", 0);
            let response = value::child_or_insert(limited, "limitResponse");
            if let Some(queuing) = value::child_mut(response, "queuing") {
                for (field, number) in [("queues", 64), ("handSize", 8), ("queueLengthLimit", 50)] {
                    if queuing[field].as_i64().unwrap_or_default() == 0 {
                        value::set(queuing, field, number);
                    }
                }
            }
        }
    },
    validate: validate_priority_level,
    status_metadata: &[],
    ..SPEC_AND_STATUS
};

fn validate_flow_schema(errors: &mut Errors, schema: &Field<'_>) {
    let spec = schema.child("spec");
    let precedence = spec.child("matchingPrecedence");
    let number = precedence.number().unwrap_or_default();
    if number <= 0 {
        errors.invalid(&precedence.path, number, "must be a positive value");
    }
    if number > PRECEDENCE_MAX {
        let detail = format!("must not be greater than {PRECEDENCE_MAX}");
        errors.invalid(&precedence.path, number, &detail);
    }
    let exempt = kontiki_api::meta::name(schema.value) == "exempt";
    if number == 1 && !exempt {
        let detail = "only the schema named 'exempt' may have matchingPrecedence 1";
        errors.invalid(&precedence.path, number, detail);
    }
    let method = spec.child("distinguisherMethod").child("type");
    if spec.has("distinguisherMethod") {
        let known = ["ByNamespace", "ByUser"];
        if !known.contains(&method.text()) {
            // Printed as a Go struct.
            let shown = json!({"Type": method.text()});
            errors.push(Error::not_supported(&method.path, shown, &known));
        }
    }
    let level = spec.child("priorityLevelConfiguration").child("name");
    if level.is_empty() {
        errors.required(&level.path, "must reference a priority level");
    } else {
        errors.validate_format(&level, names::dns1123_subdomain);
    }
    for rule in spec.child("rules").items() {
        validate_rule(errors, &rule);
    }
}

fn validate_rule(errors: &mut Errors, rule: &Field<'_>) {
    if rule.child("subjects").is_empty() {
        let detail = "subjects must contain at least one value";
        errors.required(&rule.child("subjects").path, detail);
    }
    rule.child("subjects").items().for_each(|subject| validate_subject(errors, &subject));
    let (resources, others) = (rule.child("resourceRules"), rule.child("nonResourceRules"));
    if resources.is_empty() && others.is_empty() {
        let detail = "at least one of resourceRules and nonResourceRules has to be non-empty";
        errors.required(&rule.path, detail);
    }
    resources.items().for_each(|rule| validate_resource_rule(errors, &rule));
    for other in others.items() {
        validate_verbs(errors, &other.child("verbs"));
        let urls = other.child("nonResourceURLs");
        let detail = "nonResourceURLs must contain at least one value";
        if validate_wildcard_list(errors, &urls, "non-resource URLs", detail) {
            urls.items().for_each(|url| validate_non_resource_url(errors, &url));
        }
    }
}

/// A subject must have the field of its kind and no other.
fn validate_subject(errors: &mut Errors, subject: &Field<'_>) {
    const KINDS: [(&str, &str); 3] =
        [("ServiceAccount", "serviceAccount"), ("User", "user"), ("Group", "group")];
    let kind = subject.child("kind");
    let Some((_, field)) = KINDS.into_iter().find(|(known, _)| *known == kind.text()) else {
        return errors.validate_enum(&kind, &["Group", "ServiceAccount", "User"]);
    };
    let who = subject.child(field);
    let name = who.child("name");
    if !who.is_set() {
        let detail = format!("{field} is required when subject kind is '{}'", kind.text());
        errors.required(&who.path, &detail);
    } else if name.is_empty() {
        errors.required(&name.path, "");
    } else if field == "serviceAccount" && name.text() != "*" {
        errors.validate_format(&name, names::dns1123_subdomain);
    }
    if who.is_set() && field == "serviceAccount" {
        let namespace = who.child("namespace");
        if namespace.is_empty() {
            errors.required(&namespace.path, "must specify namespace for service account");
        } else {
            errors.validate_format(&namespace, names::dns1123_label);
        }
    }
    for (kind, other) in KINDS.into_iter().filter(|(_, other)| *other != field) {
        if subject.has(other) {
            let detail = format!("{other} is forbidden when subject kind is not '{kind}'");
            errors.forbidden(&subject.child(other).path, &detail);
        }
    }
}

/// Validates that the list is not empty and that `*`, if present, is its only item. Returns whether
/// the list has specific items instead of `*`.
fn validate_wildcard_list(
    errors: &mut Errors,
    list: &Field<'_>,
    what: &str,
    missing: &str,
) -> bool {
    if list.is_empty() {
        errors.required(&list.path, missing);
        return false;
    }
    let all = list.items().any(|item| item.text() == "*");
    if all && list.len() > 1 {
        let detail = format!("if '*' is present, must not specify other {what}");
        errors.invalid(&list.path, list.value.clone(), &detail);
    }
    !all
}

fn validate_verbs(errors: &mut Errors, verbs: &Field<'_>) {
    let some =
        validate_wildcard_list(errors, verbs, "verbs", "verbs must contain at least one value");
    if some && !verbs.items().all(|verb| VERBS.contains(&verb.text())) {
        errors.push(Error::not_supported(&verbs.path, verbs.value.clone(), &VERBS));
    }
}

fn validate_resource_rule(errors: &mut Errors, rule: &Field<'_>) {
    validate_verbs(errors, &rule.child("verbs"));
    let detail = "resource rules must supply at least one api group";
    validate_wildcard_list(errors, &rule.child("apiGroups"), "api groups", detail);
    let detail = "resource rules must supply at least one resource";
    validate_wildcard_list(errors, &rule.child("resources"), "resources", detail);
    let namespaces = rule.child("namespaces");
    if namespaces.is_empty() && rule.child("clusterScope").is_true() {
        return;
    }
    let detail = "resource rules that are not cluster scoped must supply at least one namespace";
    if validate_wildcard_list(errors, &namespaces, "namespaces", detail) {
        for namespace in namespaces.items() {
            for message in names::dns1123_label(namespace.text()) {
                let detail =
                    format!("each member of this list must be '*' or a DNS-1123 label; {message}");
                errors.invalid(&namespace.path, namespace.text(), &detail);
            }
        }
    }
}

/// A path, which may end in `/*`.
fn validate_non_resource_url(errors: &mut Errors, url: &Field<'_>) {
    let path = url.text();
    let stars = path.matches('*').count();
    let detail = if path.is_empty() {
        "must not be empty"
    } else if !path.starts_with('/') {
        "must start with slash"
    } else if path.contains(' ') {
        "must not contain white-space"
    } else if path.contains("//") {
        "must not contain double slash"
    } else if stars > 1 || (stars == 1 && !path.ends_with("/*")) {
        "wildcard can only do suffix matching"
    } else {
        return;
    };
    errors.invalid(&url.path, path, detail);
}

fn validate_priority_level(errors: &mut Errors, level: &Field<'_>) {
    let spec = level.child("spec");
    let (kind, limited, exempt) = (spec.child("type"), spec.child("limited"), spec.child("exempt"));
    let is_exempt = kontiki_api::meta::name(level.value) == "exempt";
    if is_exempt != (kind.text() == "Exempt") {
        let detail = "must be 'Exempt' if and only if `name` is 'exempt'";
        errors.invalid(&kind.path, kind.text(), detail);
    }
    match kind.text() {
        "Exempt" => {
            if limited.is_set() {
                errors.forbidden(&limited.path, "must be nil if the type is not Limited");
            }
            validate_shares(errors, &exempt);
        }
        "Limited" => {
            if exempt.is_set() {
                errors.forbidden(&exempt.path, "must be nil if the type is Limited");
            }
            if limited.is_set() {
                validate_limited(errors, &limited);
            } else {
                errors.required(&limited.path, "must not be empty when type is Limited");
            }
        }
        other => errors.validate_enum_text(&kind.path, other, &["Exempt", "Limited"]),
    }
}

fn validate_shares(errors: &mut Errors, field: &Field<'_>) {
    let shares = field.child("nominalConcurrencyShares");
    if let Some(number) = shares.number().filter(|number| *number < 0) {
        errors.invalid(&shares.path, number, "must be a non-negative integer");
    }
    let lendable = field.child("lendablePercent");
    if lendable.number().is_some_and(|percent| !(0..=100).contains(&percent)) {
        let detail = "must be between 0 and 100, inclusive";
        errors.invalid(&lendable.path, lendable.value.clone(), detail);
    }
}

fn validate_limited(errors: &mut Errors, limited: &Field<'_>) {
    validate_shares(errors, limited);
    let borrowed = limited.child("borrowingLimitPercent");
    if let Some(percent) = borrowed.number().filter(|percent| *percent < 0) {
        let detail = "if specified, must be a non-negative integer";
        errors.invalid(&borrowed.path, percent, detail);
    }
    let response = limited.child("limitResponse");
    let (kind, queuing) = (response.child("type"), response.child("queuing"));
    match kind.text() {
        "Reject" if queuing.is_set() => {
            let detail = "must be nil if limited.limitResponse.type is not Limited";
            errors.forbidden(&queuing.path, detail);
        }
        "Reject" => {}
        "Queue" if !queuing.is_set() => {
            let detail = "must not be empty if limited.limitResponse.type is Limited";
            errors.required(&queuing.path, detail);
        }
        "Queue" => validate_queuing(errors, &queuing),
        other => errors.validate_enum_text(&kind.path, other, &["Queue", "Reject"]),
    }
}

fn validate_queuing(errors: &mut Errors, queuing: &Field<'_>) {
    for field in ["queueLengthLimit", "queues", "handSize"] {
        let number = queuing.child(field);
        if number.number().unwrap_or_default() <= 0 {
            errors.invalid(&number.path, number.value.clone(), "must be positive");
        }
    }
    let count = |field: &str| queuing.child(field).number().unwrap_or_default();
    if count("queues") > QUEUES_MAX {
        let detail = format!("must not be greater than {QUEUES_MAX}");
        errors.invalid(&queuing.child("queues").path, count("queues"), &detail);
    }
    let bits = hand_bits(count("queues"), count("handSize"));
    if count("handSize") <= count("queues") && bits > HAND_BITS_MAX {
        let detail = format!(
            "required entropy bits of deckSize {} and handSize {} should not be greater than \
             {HAND_BITS_MAX}",
            count("queues"),
            count("handSize")
        );
        errors.invalid(&queuing.child("handSize").path, count("handSize"), &detail);
    }
    if count("handSize") > count("queues") {
        let detail = format!("should not be greater than queues ({})", count("queues"));
        errors.invalid(&queuing.child("handSize").path, count("handSize"), &detail);
    }
}

/// The bits of a hash that dealing a hand of queues takes, rounded up as upstream does.
#[expect(clippy::cast_precision_loss, reason = "both numbers are bounded, and so is their product")]
fn hand_bits(queues: i64, hand: i64) -> f64 {
    ((queues.max(1) as f64).log2() * hand as f64).ceil()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hand_size_is_limited_by_hash_bits() {
        assert!(hand_bits(128, 6) <= HAND_BITS_MAX);
        assert!(hand_bits(64, 10) <= HAND_BITS_MAX);
        assert!(hand_bits(128, 9) > HAND_BITS_MAX);
        assert!(hand_bits(15, 15) <= HAND_BITS_MAX);
        assert!(hand_bits(16, 16) > HAND_BITS_MAX, "it is more than `Hand` has room for");
        assert!(hand_bits(20, 20) > HAND_BITS_MAX);
    }
}
