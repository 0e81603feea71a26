//! The rules of a resource: the [`Strategy`] trait, as `k8s.io/apiserver/pkg/registry/rest` has
//! them in `RESTCreateStrategy`, `RESTUpdateStrategy` and `RESTDeleteStrategy`.
//!
//! The verbs (create, update, delete, ...) have no code per kind. They pass the object, as a JSON
//! value, through the hooks of its strategy. Every hook has a default. The order of a write is:
//!
//! ```text
//! decode -> default -> mutating admission -> prepare_for_{create,update} -> metadata rules
//!        -> allocate -> validate{,_update} -> validating admission -> transaction (with reservations)
//! ```
//!
//! Strategies do no I/O: what they need is an argument ([`Context`], [`Allocator`]).

use std::net::IpAddr;
use std::ops::RangeInclusive;

use ipnet::IpNet;
use jiff::Timestamp;
use kontiki_api::{field, managed_fields::FieldFilter, user::UserInfo};
use kontiki_json::Value;

/// The part of a request that strategies may use.
#[derive(Clone, Copy, Debug)]
pub struct Context<'a> {
    /// When the request arrived.
    pub now: Timestamp,
    pub user: &'a UserInfo,
}

/// The rules of one resource; [`crate::kinds::strategy`] returns them.
///
/// `object` is always a JSON object with `apiVersion`, `kind` and `metadata` (with `name` and,
/// where namespaced, `namespace`).
pub trait Strategy: Send + Sync + 'static {
    /// Sets unset fields to their defaults. Runs after decoding, after every patch, and on stored
    /// objects of an older schema; must be idempotent.
    fn set_defaults(&self, object: &mut Value) {
        let _ = object;
    }

    /// Puts back those nulls of `patched`, the result of a mutating webhook or policy, that
    /// validation has to see.
    fn restore_nulls(&self, normalized: &mut Value, patched: &Value) {
        let _ = (normalized, patched);
    }

    /// Undoes [`Strategy::restore_nulls`] after validation.
    fn drop_nulls(&self, object: &mut Value) {
        let _ = object;
    }

    /// Warnings about the object as it was sent, before [`Strategy::prepare_for_create`] changes
    /// it.
    fn prepare_for_create_warnings(&self, object: &Value) -> Vec<String> {
        let _ = object;
        Vec::new()
    }

    /// Sets the initial state of a new object: clears `status`, drops disabled fields. The verb
    /// sets the system's metadata (uid, creationTimestamp, generation 1).
    fn prepare_for_create(&self, object: &mut Value, context: &Context<'_>) {
        let _ = (object, context);
    }

    /// Resets fields that an update of the main resource must not change, typically `status`. The
    /// verb keeps the system's metadata, and raises `generation` if
    /// [`Strategy::generation_changes`].
    fn prepare_for_update(&self, object: &mut Value, old: &Value, context: &Context<'_>) {
        let _ = context;
        restore(object, old, "status");
    }

    /// The metadata fields that an update of `/status` may change.
    fn status_metadata(&self) -> &'static [&'static str] {
        WRITABLE_METADATA
    }

    /// Resets fields that an update of `/status` must not change: by default everything but
    /// `status` and [`Strategy::status_metadata`].
    fn prepare_for_status_update(&self, object: &mut Value, old: &Value, context: &Context<'_>) {
        let _ = context;
        restore_all_but_status(object, old, self.status_metadata());
    }

    /// Resets fields that an update of another subresource must not change, such as `approval`. By
    /// default the same as for `/status`.
    fn prepare_for_subresource_update(
        &self,
        subresource: &str,
        object: &mut Value,
        old: &Value,
        context: &Context<'_>,
    ) {
        let _ = subresource;
        self.prepare_for_status_update(object, old, context);
    }

    /// The fields that a manager can own through a subresource (empty: the main resource). Leave
    /// out what the hooks above reset, as upstream's `ResetFieldsFilterStrategy`.
    fn reset_fields_filter(&self, subresource: &str) -> FieldFilter<'static> {
        match subresource {
            "status" if self.status_metadata().is_empty() => FieldFilter::Include(&[&["status"]]),
            other => default_reset_fields_filter(other),
        }
    }

    /// Validates a new object. The verb validates `metadata`, except for the form of the name
    /// ([`Strategy::validate_name`]).
    fn validate(&self, object: &Value) -> field::Errors {
        let _ = object;
        field::Errors::default()
    }

    /// Validates an update: everything [`Strategy::validate`] does, and fields that must not
    /// change.
    fn validate_update(&self, object: &Value, old: &Value) -> field::Errors {
        let _ = old;
        self.validate(object)
    }

    /// Like `validate_update`, but also gets the user, for changes that only some users may make.
    fn validate_update_by(&self, user: &UserInfo, object: &Value, old: &Value) -> field::Errors {
        let _ = user;
        self.validate_update(object, old)
    }

    /// Validates an update of `/status`.
    fn validate_status_update(&self, object: &Value, old: &Value) -> field::Errors {
        let _ = (object, old);
        field::Errors::default()
    }

    /// Validates an update of another subresource.
    fn validate_subresource_update(
        &self,
        subresource: &str,
        object: &Value,
        old: &Value,
    ) -> field::Errors {
        let _ = subresource;
        self.validate_status_update(object, old)
    }

    /// Returns a message for each violation by `name`. With `prefix` it is a `generateName`.
    fn validate_name(&self, name: &str, prefix: bool) -> Vec<String>;

    /// Whether finalizers must have a domain in their names. Upstream requires it of kinds whose
    /// objects it validates as core's.
    fn requires_qualified_finalizers(&self) -> bool {
        true
    }

    /// Whether an object without `name` and `generateName` gets a generated name.
    fn generates_missing_name(&self) -> bool {
        false
    }

    /// Warnings for the response's `Warning` headers; `old` is set for an update.
    fn warnings(&self, object: &Value, old: Option<&Value>) -> Vec<String> {
        let _ = (object, old);
        Vec::new()
    }

    /// Whether this change of an object raises `metadata.generation`.
    fn generation_changes(&self, object: &Value, old: &Value) -> bool {
        object.get("spec") != old.get("spec")
    }

    /// Whether the resource has `metadata.generation`.
    fn has_generation(&self) -> bool {
        true
    }

    /// Whether an update of an object that does not exist creates it.
    fn allow_create_on_update(&self) -> bool {
        false
    }

    /// Whether an update may leave out `resourceVersion`.
    fn allow_unconditional_update(&self) -> bool {
        true
    }

    /// Whether a delete is graceful, and for how long. `requested` is `gracePeriodSeconds` of the
    /// request.
    fn check_graceful_delete(&self, object: &Value, requested: Option<i64>) -> GracefulDeletion {
        let _ = (object, requested);
        GracefulDeletion::Immediate
    }

    /// Returns what happens to the dependents of a deleted object.
    fn dependents(&self) -> Dependents {
        Dependents::Deleted
    }

    /// Whether `spec.finalizers` still blocks the removal of an object, as for a Namespace.
    fn has_spec_finalizers(&self, object: &Value) -> bool {
        let _ = object;
        false
    }

    /// Changes an object that is marked as deleted but cannot be removed yet.
    fn prepare_for_deletion(&self, object: &mut Value, context: &Context<'_>) {
        let _ = (object, context);
    }

    /// Whether a delete returns the object instead of a Status.
    fn returns_deleted_object(&self) -> bool {
        false
    }

    /// Whether objects are kept compressed, in the store and in the watch cache: they are large and
    /// rarely read.
    fn is_compressed(&self) -> bool {
        false
    }

    /// Whether [`Strategy::allocate`] does anything.
    fn needs_allocation(&self) -> bool {
        false
    }

    /// Allocates what the object has not set: cluster IPs and node ports. Runs again if another
    /// request reserves the same value first.
    fn allocate(
        &self,
        object: &mut Value,
        old: Option<&Value>,
        allocator: &dyn Allocator,
    ) -> Result<(), field::Errors> {
        let _ = (object, old, allocator);
        Ok(())
    }

    /// What this object reserves in the cluster. The transaction that writes or deletes the object
    /// also writes or releases its reservations.
    fn reservations(&self, object: &Value) -> Vec<Reservation> {
        let _ = object;
        Vec::new()
    }

    /// How long objects live; `None` is forever.
    fn time_to_live(&self) -> Option<std::time::Duration> {
        None
    }
}

/// The result of [`Strategy::dependents`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dependents {
    /// Dependents are deleted, unless the request says otherwise.
    Deleted,
    /// Dependents are orphaned, unless the request says otherwise. The oldest APIs have kept this
    /// default.
    Orphaned,
    /// The garbage collector ignores this kind, so a garbage collection finalizer would never be
    /// removed.
    Ignored,
}

/// The result of [`Strategy::check_graceful_delete`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GracefulDeletion {
    /// Remove the object as soon as it has no finalizers.
    Immediate,
    /// Sets `deletionTimestamp` this many seconds ahead. The kubelet later deletes the object with
    /// a grace period of 0, which removes it unless it has finalizers. Its final state still has
    /// the timestamp.
    Period(i64),
    /// Like a period of 0, for a pod whose containers may still run.
    Forced,
}

/// A value that only one object in the cluster may have.
#[derive(Clone, Debug)]
pub struct Reservation {
    /// The key, unique per pool: `clusterips/10.43.0.17`, `nodeports/30080`.
    pub key: String,
    /// The error if another object has reserved it.
    pub conflict: field::Error,
}

/// What [`Strategy::allocate`] allocates from.
pub trait Allocator {
    /// The configured Service CIDRs: at most one per IP family, the primary first.
    fn default_service_cidrs(&self) -> &[IpNet];
    /// All Service CIDRs: the configured ones and those of ServiceCIDR objects.
    fn all_service_cidrs(&self) -> Vec<IpNet> {
        self.default_service_cidrs().to_vec()
    }
    fn node_port_range(&self) -> RangeInclusive<u16>;
    /// Whether a key is reserved, as far as this server knows. The transaction checks it again.
    fn is_reserved(&self, key: &str) -> bool;
    /// Whether an address is given only to a Service that asks for it.
    fn is_set_aside(&self, _address: IpAddr) -> bool {
        false
    }
    /// A random number below `bound`.
    fn random_below(&self, bound: u64) -> u64;
}

/// [`Strategy::reset_fields_filter`] of most kinds.
pub fn default_reset_fields_filter(subresource: &str) -> FieldFilter<'static> {
    match subresource {
        "" => FieldFilter::Exclude(&[&["status"]]),
        "status" => FieldFilter::Include(&[&["status"], &["metadata"]]),
        _ => FieldFilter::Exclude(&[]),
    }
}

/// Metadata fields that clients may write.
pub const WRITABLE_METADATA: &[&str] = &["annotations", "finalizers", "labels", "ownerReferences"];

/// Resets the object to `old`, except for `status`, `resourceVersion`, `managedFields` and the
/// metadata fields listed in `metadata`.
pub fn restore_all_but_status(object: &mut Value, old: &Value, metadata: &[&str]) {
    let status = object.get_mut("status").map(Value::take);
    let written = object.get_mut("metadata").map(Value::take);
    *object = old.clone();
    set_or_remove(object, "status", status);
    if let (Some(written), Some(kept)) = (written, object.get_mut("metadata")) {
        for field in ["resourceVersion", "managedFields"].iter().chain(metadata) {
            restore(kept, &written, field);
        }
    }
}

/// Restores the metadata fields that clients may write, for subresources that change something
/// else.
pub fn restore_metadata(object: &mut Value, old: &Value) {
    if let Some(new) = object.get_mut("metadata") {
        for field in WRITABLE_METADATA {
            restore(new, &old["metadata"], field);
        }
    }
}

/// Restores a field of `old`, or removes it if `old` has none.
pub fn restore(object: &mut Value, old: &Value, field: &str) {
    set_or_remove(object, field, old.get(field).cloned());
}

fn set_or_remove(object: &mut Value, field: &str, value: Option<Value>) {
    if let Value::Object(map) = object {
        match value {
            Some(value) => {
                map.insert(field.to_owned(), value);
            }
            None => {
                map.shift_remove(field);
            }
        }
    }
}
