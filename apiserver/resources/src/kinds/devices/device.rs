//! A device of a ResourceSlice: attributes, capacity, counters that it uses, and its nodes.

use kontiki_api::{
    field::{Error, Errors},
    names,
};
use kontiki_json::Value;

use super::{
    capacity,
    lists::{validate_list, validate_map, validate_set},
    names::{QUALIFIED_NAME_BYTES_MAX, validate_qualified},
    taints::validate_taints,
};
use crate::kinds::{
    field::Field,
    go_struct::{self, GoField, GoType},
    node_selector,
    validation::Validate,
};

const ATTRIBUTES_AND_CAPACITIES_MAX: usize = 32;
const ATTRIBUTE_VALUES_MAX: usize = 48;
const ATTRIBUTE_BYTES_MAX: usize = 64;
const CONDITIONS_MAX: usize = 4;
const COUNTERS_MAX: usize = 32;
const COUNTER_SETS_MAX: usize = 2;

const ONE_SELECTION: &str = "exactly one of `nodeName`, `nodeSelector`, or `allNodes` is required \
                             when `perDeviceNodeSelection` is set to true in the ResourceSlice spec";

const ATTRIBUTE: &[GoField] = &[
    ("IntValue", "int", GoType::Optional),
    ("BoolValue", "bool", GoType::Optional),
    ("StringValue", "string", GoType::Optional),
    ("VersionValue", "version", GoType::Optional),
    ("IntValues", "ints", GoType::Optional),
    ("BoolValues", "bools", GoType::Optional),
    ("StringValues", "strings", GoType::Optional),
    ("VersionValues", "versions", GoType::Optional),
];

/// Validates a device. If `selects` is true, the device must have its own node selection.
pub(super) fn validate(errors: &mut Errors, device: &Field<'_>, selects: bool) {
    errors.validate_format(&device.child("name"), names::dns1123_label);
    let (attributes, capacities) = (device.child("attributes"), device.child("capacity"));
    let both = attributes.len() + capacities.len();
    if both > ATTRIBUTES_AND_CAPACITIES_MAX {
        let detail = format!(
            "the total number of attributes and capacities must not exceed \
             {ATTRIBUTES_AND_CAPACITIES_MAX}"
        );
        errors.invalid(&device.path, both, &detail);
    }
    if attributes.len() > ATTRIBUTE_VALUES_MAX {
        let detail =
            format!("the total number of attribute values must not exceed {ATTRIBUTE_VALUES_MAX}");
        errors.invalid(&device.path, attributes.len(), &detail);
    }
    let validate_name = |errors: &mut Errors, map: &Field<'_>, name: &str| {
        validate_qualified(errors, &map.path, name)
    };
    let bytes_max = QUALIFIED_NAME_BYTES_MAX;
    validate_map(errors, &attributes, bytes_max, validate_name, validate_attribute);
    let is_shared = device.child("allowMultipleAllocations").is_true();
    let validate_capacity =
        |errors: &mut Errors, one: &Field<'_>| capacity::validate(errors, one, is_shared);
    validate_map(errors, &capacities, bytes_max, validate_name, validate_capacity);
    validate_taints(errors, &device.child("taints"));
    let validate_consumption = |errors: &mut Errors, used: &Field<'_>| {
        errors.validate_required_format(&used.child("counterSet"), names::dns1123_label);
        validate_counters(errors, &used.child("counters"));
    };
    let set = |used: &Field<'_>| used.child("counterSet").text().into();
    let consumed = device.child("consumesCounters");
    validate_set(errors, &consumed, COUNTER_SETS_MAX, validate_consumption, set);
    validate_selection(errors, device, selects);
    validate_binding_conditions(errors, device);
}

/// Validates counters by name. Any quantity is valid.
pub(super) fn validate_counters(errors: &mut Errors, counters: &Field<'_>) {
    if counters.is_empty() {
        errors.required(&counters.path, "");
    } else if counters.len() > COUNTERS_MAX {
        errors.push(Error::too_many(&counters.path, counters.len(), COUNTERS_MAX));
    } else {
        for (name, _) in counters.entries() {
            errors.invalid_each(&counters.path, name, names::dns1123_label(name));
        }
    }
}

fn validate_attribute(errors: &mut Errors, attribute: &Field<'_>) {
    let (text, version) = (attribute.child("string"), attribute.child("version"));
    if version.is_set() && !is_semantic_version(version.text()) {
        let detail = "must be a string compatible with semver.org spec 2.0.0";
        errors.invalid(&version.path, version.text(), detail);
    }
    for value in [&text, &version] {
        if value.text().len() > ATTRIBUTE_BYTES_MAX {
            errors.push(Error::too_long(&value.path, ATTRIBUTE_BYTES_MAX));
        }
    }
    let kinds = ["int", "bool", "string", "version"];
    let shown = match kinds.iter().filter(|kind| attribute.has(kind)).count() {
        0 => "".into(),
        1 => return,
        _ => go_struct::go_value(attribute.value, ATTRIBUTE),
    };
    errors.invalid(&attribute.path, shown, "exactly one value must be specified");
}

/// Whether this is `MAJOR.MINOR.PATCH[-PRERELEASE][+BUILD]`.
fn is_semantic_version(text: &str) -> bool {
    let (text, build) = text.split_once('+').map_or((text, None), |(text, b)| (text, Some(b)));
    let (core, pre) = text.split_once('-').map_or((text, None), |(core, pre)| (core, Some(pre)));
    let is_number = |part: &str| {
        !part.is_empty()
            && part.bytes().all(|byte| byte.is_ascii_digit())
            && (part == "0" || !part.starts_with('0'))
    };
    let is_word = |part: &str| {
        !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    let has_letter = |part: &str| part.bytes().any(|byte| !byte.is_ascii_digit());
    core.split('.').count() == 3
        && core.split('.').all(is_number)
        && pre.is_none_or(|pre| {
            pre.split('.').all(|part| is_number(part) || (is_word(part) && has_letter(part)))
        })
        && build.is_none_or(|build| build.split('.').all(is_word))
}

fn validate_selection(errors: &mut Errors, device: &Field<'_>, selects: bool) {
    let [name, selector, all] =
        ["nodeName", "nodeSelector", "allNodes"].map(|field| device.child(field));
    if !selects {
        if name.is_set() || selector.is_set() || all.is_set() {
            let detail = "`nodeName`, `nodeSelector` and `allNodes` can only be set if \
                          `perDeviceNodeSelection` is set to true in the ResourceSlice spec";
            errors.invalid(&device.path, Value::Null, detail);
        }
        return;
    }
    let mut set = Vec::new();
    if name.is_set() && name.is_empty() {
        errors.invalid(&name.path, "", "must not be empty");
    } else if name.is_set() {
        set.push("`nodeName`");
        errors.validate_format(&name, names::dns1123_subdomain);
    }
    if selector.is_set() {
        set.push("`nodeSelector`");
        node_selector::validate(errors, &selector);
    }
    if all.is_true() {
        set.push("`allNodes`");
    } else if all.is_set() {
        errors.invalid(&all.path, false, "must be either unset or set to true");
    }
    match set[..] {
        [] => errors.required(&device.path, ONE_SELECTION),
        [_] => {}
        _ => errors.invalid(&device.path, format!("{{{}}}", set.join(", ")), ONE_SELECTION),
    }
}

/// Validates the conditions that a driver sets before a pod may be bound to its node.
pub(super) fn validate_binding_conditions(errors: &mut Errors, device: &Field<'_>) {
    let (wanted, failures) =
        (device.child("bindingConditions"), device.child("bindingFailureConditions"));
    for list in [&wanted, &failures] {
        validate_list(errors, list, CONDITIONS_MAX, |errors, condition| {
            errors.validate_format(condition, names::qualified_name);
        });
    }
    for list in [&wanted, &failures] {
        let mut seen = Vec::with_capacity(list.len());
        for condition in list.items() {
            if seen.contains(&condition.value) {
                errors.push(Error::duplicate(&condition.path, condition.text()));
            }
            seen.push(condition.value);
            let overlaps = list.path != wanted.path
                && wanted.items().any(|other| other.value == condition.value);
            if overlaps {
                let detail = "bindingFailureConditions must not overlap with bindingConditions";
                errors.invalid(&condition.path, condition.text(), detail);
            }
        }
    }
    if wanted.is_empty() && !failures.is_empty() {
        let detail = "bindingConditions are required to use bindingFailureConditions";
        errors.invalid(&wanted.path, wanted.value.clone(), detail);
    }
    if failures.is_empty() && !wanted.is_empty() {
        let detail = "bindingFailureConditions are required to use bindingConditions";
        errors.invalid(&failures.path, failures.value.clone(), detail);
    }
}

#[cfg(test)]
mod tests {
    use super::is_semantic_version;

    #[test]
    fn versions_are_semantic() {
        for version in ["1.2.3", "0.0.0", "1.2.3-alpha.1", "1.2.3-0a.x-y+b.01", "1.2.3+a-b"] {
            assert!(is_semantic_version(version), "{version}");
        }
        for version in ["", "1.2", "1.2.3.4", "v1.2.3", "01.2.3", "1.2.3-01", "1.2.3-", "1.2.3+"] {
            assert!(!is_semantic_version(version), "{version}");
        }
    }
}
