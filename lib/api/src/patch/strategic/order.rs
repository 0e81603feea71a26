//! The order of merged lists.
//!
//! Items of the patch are in the order of the patch, and items that only the server has keep their
//! order. An item of the server stays before the items that it preceded, and comes after new ones.

use kontiki_json::Value;

use super::{DIRECTIVE, Error, SET_ORDER};

/// Checks that a patch list is in the order of its `$setElementOrder`, which does not contain
/// deleted items.
pub(super) fn validate(
    patch: &[Value],
    order: &[Value],
    merge_key: Option<&str>,
) -> Result<(), Error> {
    if order.is_empty() {
        return Ok(());
    }
    let key = |item: &'_ Value| merge_key.map_or(item.clone(), |key| item[key].clone());
    let mut positions = order.iter();
    let stays = |item: &&Value| item.get(DIRECTIVE).is_none();
    let fits = |item: &Value| positions.any(|position| key(position) == key(item));
    if patch.iter().filter(stays).all(fits) {
        return Ok(());
    }
    let (patch, order) = (Value::from(patch), Value::from(order));
    Err(Error::Malformed(format!(
        "The order in patch list:\n{patch}\n doesn't match {} list:\n{order}\n",
        SET_ORDER.trim_end_matches('/')
    )))
}

/// Sorts merged items. `order` is the order of the patch, `before` the list before the patch.
pub(super) fn normalize(
    merged: Vec<Value>,
    order: &[Value],
    before: &[Value],
    same: impl Fn(&Value, &Value) -> bool,
) -> Vec<Value> {
    let position = |list: &[Value], item: &Value| list.iter().position(|known| same(known, item));
    let (mut patched, server_only): (Vec<Value>, Vec<Value>) =
        merged.into_iter().partition(|item| position(order, item).is_some());
    patched.sort_by_key(|item| position(order, item));
    let mut sorted = Vec::with_capacity(patched.len() + server_only.len());
    let (mut patched, mut server_only) =
        (patched.into_iter().peekable(), server_only.into_iter().peekable());
    while let (Some(patched_item), Some(server_item)) = (patched.peek(), server_only.peek()) {
        let preceded = match (position(before, server_item), position(before, patched_item)) {
            (Some(server_item), Some(patched_item)) => server_item < patched_item,
            _ => false,
        };
        sorted.extend(if preceded { server_only.next() } else { patched.next() });
    }
    sorted.extend(patched);
    sorted.extend(server_only);
    sorted
}
