//! What `kontiki why` and `kontiki plan` share with the endpoints that serve them: differences between
//! objects, an object's history, and the placement of pods.

pub(crate) mod diff;
pub(crate) mod field_path;
pub(crate) mod history;
pub(crate) mod placement;

use kontiki_json::Value;

/// The items of an array; none for anything else.
pub(crate) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// A string; empty for anything else.
pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// `1 pod`, `2 pods`.
pub(crate) fn count(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// The first names, and how many more there are.
pub(crate) fn some_of<T: AsRef<str>>(names: &[T]) -> String {
    const SHOWN_MAX: usize = 5;
    let shown: Vec<&str> = names.iter().take(SHOWN_MAX).map(AsRef::as_ref).collect();
    match names.len() - shown.len() {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}

/// The condition of a type in an object's status.
pub(crate) fn condition<'a>(object: &'a Value, kind: &str) -> Option<&'a Value> {
    items(&object["status"]["conditions"]).iter().find(|condition| condition["type"] == kind)
}

/// Whether a condition has the status `True`.
pub(crate) fn is_true(object: &Value, kind: &str) -> bool {
    condition(object, kind).is_some_and(|condition| condition["status"] == "True")
}

/// A LabelSelector, or the plain labels of a Service or a ReplicationController, as in a query.
pub(crate) fn selector_text(selector: &Value) -> Option<String> {
    let fields = selector.as_object().filter(|fields| !fields.is_empty())?;
    let is_plain = fields.values().all(Value::is_string);
    let labels = if is_plain { selector } else { &selector["matchLabels"] };
    let labels = labels.as_object().into_iter().flatten();
    let expressions = items(&selector["matchExpressions"]).iter().map(|expression| {
        let values: Vec<&str> = items(&expression["values"]).iter().map(text).collect();
        let (key, values) = (text(&expression["key"]), values.join(","));
        match text(&expression["operator"]) {
            "In" => format!("{key} in ({values})"),
            "NotIn" => format!("{key} notin ({values})"),
            "DoesNotExist" => format!("!{key}"),
            _ => key.to_owned(),
        }
    });
    let all = labels.map(|(key, value)| format!("{key}={}", text(value))).chain(expressions);
    Some(all.collect::<Vec<_>>().join(","))
}

/// The endpoints of EndpointSlices that get traffic.
pub(crate) fn ready_endpoints(slices: &[Value]) -> usize {
    let endpoints = slices.iter().flat_map(|slice| items(&slice["endpoints"]));
    endpoints.filter(|endpoint| endpoint["conditions"]["ready"] != false).count()
}

/// Text of the cluster without control characters, which a terminal would execute.
pub(crate) fn printable(text: &str) -> String {
    let is_kept = |letter: char| !letter.is_control() || matches!(letter, '\n' | '\t');
    text.chars().map(|letter| if is_kept(letter) { letter } else { '\u{fffd}' }).collect()
}

/// An object in a test.
#[cfg(test)]
pub(crate) fn yaml(text: &str) -> Value {
    kontiki_api::yaml::first(text).unwrap().value
}
