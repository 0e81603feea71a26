//! Server-side apply and `metadata.managedFields`: which field manager owns which fields.
//!
//! An *update* (every write except apply) takes ownership of the fields that it changes. An *apply*
//! owns all fields of its configuration. It shares fields that other managers have set to the same
//! value, and conflicts with managers whose fields it would change, unless it is forced. Fields
//! that it applied before and no longer contains are removed, unless another manager owns them.
//!
//! ```text
//! entries     decoding and encoding managedFields
//! update      the managers after an update
//! apply       merging a configuration into an object, or the conflicts
//! scale       the managers of an object's replicas for its scale subresource
//! ```
//!
//! All functions are pure and work on JSON values with a schema. Results are those of the field
//! manager in kube-apiserver.

mod apply;
mod conflict;
mod entries;
mod scale;
mod update;

use kontiki_json::Value;

use crate::{
    fieldpath::{Set, TypeRef},
    schema::{Schema, TypeId},
};

pub use apply::{ApplyConfiguration, ApplyError, apply};
pub use conflict::Conflict;
pub use entries::{ManagedFields, ManagedFieldsEntry, ManagerId, Operation, OwnedFields};
pub use scale::{SCALE_VERSION, ScaleHandler, to_parent, to_scale};
pub use update::{keep_timestamps_if_unchanged, manager_of_user_agent, update};

/// The longest name of a field manager, in bytes.
pub const MANAGER_BYTES_MAX: usize = 128;

/// The fields that a write to an endpoint can own. Fields that the endpoint resets, such as
/// `status` in the main resource, are not owned by the writer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FieldFilter<'a> {
    /// All fields except these and the fields below them.
    Exclude(&'a [&'a [&'a str]]),
    /// Only these fields and the fields below them.
    Include(&'a [&'a [&'a str]]),
}

impl FieldFilter<'_> {
    fn apply(self, set: &Set) -> Set {
        match self {
            FieldFilter::Exclude([]) => set.clone(),
            FieldFilter::Exclude(paths) => set.recursive_difference(&Set::from_field_names(paths)),
            FieldFilter::Include(paths) => {
                set.recursive_intersection(&Set::from_field_names(paths))
            }
        }
    }

    fn apply_in_place(self, set: &mut Set) {
        match self {
            FieldFilter::Exclude(paths) => paths.iter().for_each(|path| set.remove_subtree(path)),
            FieldFilter::Include(_) => *set = self.apply(set),
        }
    }
}

/// The endpoint and kind of a write.
#[derive(Clone, Copy)]
pub struct RequestScope<'a> {
    /// The schema of all types.
    pub schema: &'a Schema,
    pub type_id: TypeId,
    /// `apiVersion` of the object.
    pub api_version: &'a str,
    pub kind: &'a str,
    /// The subresource; empty for the object itself.
    pub subresource: &'a str,
    /// The fields that a write can own.
    pub filter: FieldFilter<'a>,
    /// Converts the object to other versions, in which managers may own fields.
    pub convert: Convert<'a>,
}

/// Converts an object between versions: (object, from, to). `None` if the version is not served.
pub type Convert<'a> = &'a (dyn Fn(&Value, &str, &str) -> Option<Value> + Send + Sync);

/// The conversion of kinds with one version.
pub fn no_conversion(_: &Value, _: &str, _: &str) -> Option<Value> {
    None
}

impl<'a> RequestScope<'a> {
    fn type_ref(&self) -> TypeRef<'a> {
        TypeRef::root(self.schema, self.type_id)
    }

    /// The type of the object in another version.
    fn type_ref_in(&self, api_version: &str) -> Option<TypeRef<'a>> {
        Some(TypeRef::root(self.schema, self.type_id_in(api_version)?))
    }

    fn type_id_in(&self, api_version: &str) -> Option<TypeId> {
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        self.schema.kind(group, version, self.kind)
    }
}

#[cfg(test)]
mod tests;
