//! Which fields are encoded when they are empty, from the table `presence.tsv`.

use super::Shape;

/// When a field is encoded. This follows the Go structs: values are always encoded, pointers if
/// they are set, and fields of `omitempty` if they are not empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    /// If it was set, even to an empty value.
    IfSet,
    /// If it is not empty, zero or false.
    OmitEmpty,
    /// Always; with its zero value if it was not set.
    Always,
    /// Always; null if it was not set.
    Nullable,
}

impl Presence {
    /// Whether an object has the field even if it was never set.
    pub fn is_always(self) -> bool {
        matches!(self, Presence::Always | Presence::Nullable)
    }

    /// The default for fields that are not in the table.
    pub(super) fn default_for(shape: &Shape) -> Presence {
        match shape {
            Shape::Text | Shape::Bytes | Shape::List(_) | Shape::Map(_) => Presence::OmitEmpty,
            _ => Presence::IfSet,
        }
    }

    /// The presence for a shape: lists, maps and times have no zero value and are null instead.
    pub(super) fn for_shape(self, shape: &Shape) -> Presence {
        let has_no_zero = matches!(
            shape,
            Shape::List(_)
                | Shape::Map(_)
                | Shape::Bytes
                | Shape::Time
                | Shape::MicroTime
                | Shape::StructOr(_)
                | Shape::Any
        );
        if self == Presence::Always && has_no_zero { Presence::Nullable } else { self }
    }
}

const TABLE: &str = include_str!("presence.tsv");

/// The rows as (type, field, presence).
pub(super) fn rows() -> impl Iterator<Item = (&'static str, &'static str, Presence)> {
    let lines = TABLE.lines().filter(|line| !line.starts_with('#') && !line.is_empty());
    lines.flat_map(|line| {
        let (type_name, columns) = line.split_once('\t').unwrap_or((line, ""));
        let kinds = [Presence::Always, Presence::OmitEmpty, Presence::IfSet];
        columns.split('\t').zip(kinds).flat_map(move |(names, presence)| {
            names.split(',').filter(|name| !name.is_empty()).map(move |name| {
                match name.strip_suffix('?') {
                    Some(name) => (type_name, name, Presence::Nullable),
                    None => (type_name, name, presence),
                }
            })
        })
    })
}
