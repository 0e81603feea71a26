//! Field paths, sets of them, and merge, diff and removal by field: the structured merge and diff
//! that server-side apply is based on.
//!
//! The schema determines which lists and structs are atomic (one field with all their content), how
//! items of associative lists are identified, and which of their keys have defaults. An object is
//! then a tree of fields with paths such as `.spec.containers[name="a"].image`, and every field
//! manager owns a [`Set`] of paths.
//!
//! ```text
//! element, set    paths, and sets of paths with their operations
//! encoding        a set as FieldsV1, the encoding in managedFields
//! type_ref        the schema type of a value in an object
//! atomic          the atomic lists and structs that an object sets
//! to_field_set    the fields of an object
//! validate        whether an object conforms to the schema
//! compare         the fields that were added, modified and removed between two objects
//! merge, remove   merging a configuration into an object; removing fields from an object
//! ```
//!
//! All operations have the results of `sigs.k8s.io/structured-merge-diff`, because sets are
//! stored in objects and read by clients. They do not depend on kinds.

mod atomic;
mod compare;
mod element;
mod encoding;
mod merge;
mod remove;
mod set;
mod to_field_set;
mod type_ref;
mod validate;

pub use atomic::atomic_fields;
pub use compare::{Diff, compare, compare_with_empty};
pub use element::{Path, PathElement};
pub use encoding::{check_encoding, contains_all, contains_any, decode, encode};
pub use merge::merge;
pub use remove::{ensure_named_fields_are_members, remove_items};
pub use set::Set;
pub use to_field_set::to_field_set;
pub use type_ref::TypeRef;
pub use validate::validate;

#[cfg(test)]
mod tests;
