//! From JSON to an object that fits its schema, in upstream's order.

use kontiki_api::field::Error;
use kontiki_json::Value;

use crate::{
    defaults::{drop_nulls, set_defaults},
    metadata::normalize_embedded,
    prune::prune,
    schema::Schema,
};

/// Where an object comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// A request: invalid metadata of embedded objects is an error.
    Request,
    /// The store: such metadata is dropped, because the schema may have changed since.
    Store,
}

/// Removes unknown fields and nulls and sets defaults. The object's own metadata is left alone.
/// Returns the paths of unknown fields.
pub fn normalize(
    object: &mut Value,
    schema: &Schema,
    source: Source,
) -> Result<Vec<String>, Box<Error>> {
    let mut unknown = prune(object, schema);
    drop_nulls(object, schema);
    unknown.extend(normalize_embedded(object, schema, source == Source::Store)?);
    set_defaults(object, schema);
    shorten_numbers(object);
    object.sort_all_objects();
    Ok(unknown)
}

/// Removes unknown fields from what a conversion webhook made. As upstream, it gets no defaults.
pub fn prune_converted(object: &mut Value, schema: &Schema) -> Result<(), Box<Error>> {
    prune(object, schema);
    normalize_embedded(object, schema, true)?;
    shorten_numbers(object);
    object.sort_all_objects();
    Ok(())
}

/// Writes whole floats as integers, as Go does: `4.0` becomes `4`.
fn shorten_numbers(value: &mut Value) {
    // Whole floats up to this are exact.
    const EXACT_MAX: f64 = 9_007_199_254_740_992.0;
    match value {
        Value::Object(map) => map.values_mut().for_each(shorten_numbers),
        Value::Array(items) => items.iter_mut().for_each(shorten_numbers),
        Value::Number(number) if number.is_f64() => {
            let float = number.as_f64().unwrap_or_default();
            if float.fract() == 0.0 && float.abs() <= EXACT_MAX {
                #[expect(clippy::cast_possible_truncation, reason = "it is whole and in range")]
                let whole = float as i64;
                *value = whole.into();
            }
        }
        _ => {}
    }
}
