//! The JSON value that holds Kubernetes objects.
//!
//! It is used like `serde_json::Value` with the order of fields preserved, and reads and writes the
//! same text. It differs in what it costs:
//!
//! - Names and strings of up to 24 bytes are stored inline.
//! - A small [`Map`] is a list that is scanned; only a large one has a hash table.
//! - Clones share a map until one of them borrows it mutably. Shared maps are equal without a
//!   comparison.
//!
//! [`Value::parse`] and [`Value::write`] are faster than going through serde.

mod compare;
mod convert;
mod de;
mod index;
mod macros;
mod parse;
mod ser;
mod value;
mod write;

pub use compact_str::CompactString;
pub use de::from_value;
pub use index::Index;
pub use ser::to_value;
pub use serde_json::Number;
pub use value::{
    Value,
    map::{self, Map},
};
pub use write::write_string;
