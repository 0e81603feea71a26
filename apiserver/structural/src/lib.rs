//! Structural schemas: the OpenAPI schemas of CustomResourceDefinitions. No I/O and no clock.
//!
//! ```text
//! definition   whether a schema is valid in a definition, with upstream's messages
//! schema       a schema in the form in which objects are read against it
//! normalize    from the JSON of a request or of the store to an object that fits its schema:
//!   prune        removes unknown fields
//!   defaults     removes nulls and sets defaults
//!   metadata     apiVersion, kind and metadata of embedded objects
//! validate     types, ranges, patterns, formats, alternatives; unchanged values stay valid
//! list_types   items of sets and maps are unique
//! validations  expressions of the definition's author, `x-kubernetes-validations`
//! ```
//!
//! Nesting is limited by the JSON parser (128 levels), so all functions here may recurse.

mod at;
mod defaults;
pub mod definition;
mod list_types;
mod metadata;
mod normalize;
mod prune;
mod schema;
mod unchanged;
mod validate;
mod validations;

pub use defaults::{drop_nulls, restore_required_nulls, set_defaults};
pub use list_types::validate_lists;
pub use metadata::validate_embedded;
pub use normalize::{Source, normalize, prune_converted};
pub use schema::{Additional, ListType, Schema, Type};
pub use validate::{validate, validate_update};
pub use validations::Validations;

#[cfg(test)]
mod tests;
