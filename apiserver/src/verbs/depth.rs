//! One limit of depth for all that is stored, however it came about.

use kontiki_api::Status;
use kontiki_json::Value;

/// Parsers read 127 levels, and a table has three around each of its objects.
const DEPTH_MAX: usize = 124;

/// Refuses an object that could not be read again. One that is too deep already can still change.
pub(super) fn check(new: &Value, old: Option<&Value>) -> Result<(), Status> {
    const READABLE_MAX: usize = 127;
    let is_known = || old.is_some_and(|old| exceeds(old, DEPTH_MAX)) && !exceeds(new, READABLE_MAX);
    if !exceeds(new, DEPTH_MAX) || is_known() {
        return Ok(());
    }
    Err(Status::bad_request(format!(
        "the object, with its managedFields, is nested deeper than {DEPTH_MAX} levels"
    )))
}

fn exceeds(value: &Value, levels: usize) -> bool {
    match value {
        Value::Array(items) => levels == 0 || items.iter().any(|item| exceeds(item, levels - 1)),
        Value::Object(fields) => levels == 0 || fields.values().any(|one| exceeds(one, levels - 1)),
        _ => false,
    }
}
