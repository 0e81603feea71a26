//! Resource quotas: a write that adds to the usage of a quota is checked against `status.hard`, and
//! `status.used` changes in the same transaction.
//!
//! ```text
//! write ──> lock of the namespace ──> new usage of every quota ──> one transaction:
//!              object unchanged?  quota unchanged?   write object and quota.status.used
//! ```
//!
//! No revision may have two events of one resource, so a transaction updates only one quota. If an
//! object counts for several, the others are charged before, and refunded if the object is not
//! written. [`crate::sync::resource_quota`] recounts when a quota is new or changed.

pub(crate) mod devices;
mod namespace_locks;

use std::sync::Arc;

use bytes::Bytes;
use kontiki_api::{
    Status, meta,
    quantity::Quantity,
    quota::{self, Evaluator, UsageContext},
};
use kontiki_json::Value;
use kontiki_raft::types::{ReserveUse, Revision};

use devices::{CachedDevices, keep_devices_charged};
use namespace_locks::NamespaceLocks;

use crate::{
    cache::{Caches, ObjectRef, Resource, object::Object},
    storage::{Precondition, QuotaUpdate, Storage, Write, WriteOutcome, envelope},
    writer::Writer,
};

/// Attempts before a write fails because its quotas change all the time.
const ATTEMPTS_MAX: usize = 64;

/// Charges writes to the quotas of their namespaces.
pub(crate) struct Quotas {
    enabled: bool,
    caches: Arc<Caches>,
    storage: Arc<Storage>,
    locks: NamespaceLocks,
}

impl Quotas {
    /// With `enabled` false nothing is charged: the ResourceQuota admission plugin is off.
    pub(crate) fn new(enabled: bool, caches: Arc<Caches>, storage: Arc<Storage>) -> Quotas {
        Quotas { enabled, caches, storage, locks: NamespaceLocks::default() }
    }
}

/// A write to be charged.
#[derive(Clone, Copy)]
pub(crate) struct QuotaCharge<'a> {
    pub(crate) quotas: &'a Quotas,
    pub(crate) writer: &'a Writer,
    pub(crate) target: ObjectRef<'a>,
    pub(crate) new: Option<&'a Value>,
    pub(crate) old: Option<&'a Value>,
}

/// A quota before and after a charge.
struct UsageDelta {
    key: Bytes,
    revision: Revision,
    before: Value,
    after: Value,
}

impl UsageDelta {
    fn charge(&self) -> QuotaUpdate {
        QuotaUpdate {
            key: self.key.clone(),
            revision: self.revision,
            value: envelope::seal(&self.after),
        }
    }
}

impl<'a> QuotaCharge<'a> {
    /// Whether no quota applies: the common case, which costs one lookup.
    pub(crate) fn is_exempt(&self) -> bool {
        let Some(resource) = self.resource() else { return true };
        resource.cache.is_empty()
            || self.target.namespace.is_empty()
            || !self.quotas.enabled
            || self.kind().group == "events.k8s.io"
            || (self.kind().group.is_empty() && self.kind().resource == "events")
            || self.quotas_in_namespace().is_empty()
    }

    fn resource(&self) -> Option<&'a Resource> {
        self.quotas.caches.served("", "resourcequotas").map(|resource| &**resource)
    }

    fn quotas_in_namespace(&self) -> Vec<Arc<Object>> {
        self.quotas.caches.in_namespace("", "resourcequotas", self.target.namespace)
    }

    fn kind(&self) -> Evaluator<'a> {
        let row = &self.target.resource.row;
        Evaluator { group: &row.group, resource: &row.resource }
    }

    async fn catch_up(&self) -> Result<(), Status> {
        self.quotas.caches.catch_up(&self.quotas.storage).await?;
        Ok(())
    }

    /// The charges to all quotas of the namespace, by the cache.
    fn usage_deltas(&self) -> Result<Vec<UsageDelta>, Status> {
        let mut deltas = Vec::new();
        for object in self.quotas_in_namespace() {
            deltas.extend(self.usage_delta(&object)?);
        }
        Ok(deltas)
    }

    fn usage_delta(&self, object: &Object) -> Result<Option<UsageDelta>, Status> {
        let Some(resource) = self.resource() else { return Ok(None) };
        let before = object.value();
        if self.is_own(&before) {
            return Ok(None);
        }
        let devices = CachedDevices(&self.quotas.caches);
        let context = UsageContext { now: self.writer.now, devices: Some(&devices) };
        let usage = quota::charge(&before, self.kind(), self.new, self.old, context);
        let Some(mut used) = usage.map_err(|why| self.forbidden(&why))? else { return Ok(None) };
        let former = quota::parse_list(&before["status"]["used"]);
        keep_devices_charged(&self.quotas.caches, self.target.namespace, &former, &mut used);
        if used == former {
            return Ok(None);
        }
        let mut after = before.clone();
        after["status"]["used"] = quota::encode_list(&used);
        let key = resource.key(self.target.namespace, object.name());
        Ok(Some(UsageDelta { key, revision: object.revision, before, after }))
    }

    /// A quota is not charged for its own update.
    fn is_own(&self, quota: &Value) -> bool {
        self.kind() == QUOTAS && meta::name(quota) == self.target.name
    }

    fn forbidden(&self, why: &str) -> Status {
        let row = &self.target.resource.row;
        Status::forbidden(&row.group, &row.resource, self.target.name, why)
    }

    /// The charges, or an error if a limit is exceeded. The error is checked again with the latest
    /// quotas, because the cache may be behind.
    async fn check_limits(&self) -> Result<Vec<UsageDelta>, Status> {
        match self.usage_deltas() {
            Err(_) => {
                self.catch_up().await?;
                self.usage_deltas()
            }
            deltas => deltas,
        }
    }

    /// Checks the limits without charging, for dry runs.
    pub(crate) async fn check(&self) -> Result<(), Status> {
        self.check_limits().await.map(drop)
    }

    /// Writes the object and charges its quotas.
    pub(crate) async fn write(&self, write: Write<'_>) -> Result<WriteOutcome, Status> {
        let turn = self.quotas.locks.lock(self.target.namespace);
        let _turn = self.writer.seat.outside_backlog(turn).await;
        // All servers charge in the same order, and charges stay while the last transaction is
        // retried, so that none is refunded needlessly.
        let mut deltas = self.check_limits().await?;
        let mut with_object = if self.kind() == QUOTAS { None } else { deltas.pop() };
        self.charge_separately(&mut deltas).await?;
        for _ in 0..ATTEMPTS_MAX {
            let charge = with_object.as_ref().map(UsageDelta::charge);
            let written =
                self.quotas.storage.write(Write { quota: charge.as_ref(), ..write.clone() });
            let outcome = written.await?;
            match outcome {
                WriteOutcome::Written(revision) => {
                    // The next writer in the namespace reads the quota from the cache.
                    let _ = self.quotas.caches.wait_for(revision).await;
                    return Ok(outcome);
                }
                WriteOutcome::QuotaChanged => match self.recompute(with_object.as_ref()).await {
                    Ok(delta) => with_object = delta,
                    Err(status) => {
                        self.refund(&deltas).await;
                        return Err(status);
                    }
                },
                other => {
                    self.refund(&deltas).await;
                    return Ok(other);
                }
            }
        }
        self.refund(&deltas).await;
        Err(self.retries_exhausted())
    }

    fn retries_exhausted(&self) -> Status {
        self.forbidden("the resource quotas of its namespace change too quickly, try again")
    }

    /// Recomputes a charge that lost a race, against the quota's current state. Returns `None` if
    /// nothing has to be charged any more.
    async fn recompute(&self, lost: Option<&UsageDelta>) -> Result<Option<UsageDelta>, Status> {
        self.catch_up().await?;
        let Some(lost) = lost else { return Ok(None) };
        let name = meta::name(&lost.before);
        let now =
            self.quotas.caches.get_if_served("", "resourcequotas", self.target.namespace, name);
        now.map_or(Ok(None), |now| self.usage_delta(&now))
    }

    /// Charges quotas in transactions of their own: all or none.
    async fn charge_separately(&self, deltas: &mut Vec<UsageDelta>) -> Result<(), Status> {
        let mut charged: Vec<UsageDelta> = Vec::new();
        for delta in std::mem::take(deltas) {
            match self.charge_one(delta).await {
                Ok(delta) => charged.extend(delta),
                Err(status) => {
                    self.refund(&charged).await;
                    return Err(status);
                }
            }
        }
        *deltas = charged;
        Ok(())
    }

    async fn charge_one(&self, delta: UsageDelta) -> Result<Option<UsageDelta>, Status> {
        let mut next = Some(delta);
        for _ in 0..ATTEMPTS_MAX {
            let Some(delta) = next else { return Ok(None) };
            if self.update_quota(delta.charge()).await? {
                return Ok(Some(delta));
            }
            next = self.recompute(Some(&delta)).await?;
        }
        Err(self.retries_exhausted())
    }

    /// Refunds charges. What fails here is corrected by the next recount.
    async fn refund(&self, deltas: &[UsageDelta]) {
        for delta in deltas {
            if !self.refund_one(delta).await.unwrap_or(false) {
                let name = meta::name(&delta.before);
                tracing::debug!(
                    quota = name,
                    "refund of a charge failed, the next recount corrects it"
                );
            }
        }
    }

    async fn refund_one(&self, delta: &UsageDelta) -> Result<bool, Status> {
        let used = |quota: &Value| quota::parse_list(&quota["status"]["used"]);
        let (charged, before) = (used(&delta.after), used(&delta.before));
        for _ in 0..ATTEMPTS_MAX {
            self.catch_up().await?;
            let name = meta::name(&delta.before);
            let now =
                self.quotas.caches.get_if_served("", "resourcequotas", self.target.namespace, name);
            let Some(now) = now else { return Ok(true) };
            let mut value = now.value();
            let mut left = used(&value);
            for (name, sum) in &mut left {
                let of = |list: &quota::ResourceList| list.get(name).copied().unwrap_or_default();
                *sum = (*sum + of(&before) - of(&charged)).max(Quantity::default());
            }
            value["status"]["used"] = quota::encode_list(&left);
            let value = envelope::seal(&value);
            let (key, revision) = (delta.key.clone(), now.revision);
            if self.update_quota(QuotaUpdate { key, revision, value }).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn update_quota(&self, charge: QuotaUpdate) -> Result<bool, Status> {
        let written = self.quotas.storage.write(Write {
            key: charge.key,
            precondition: Precondition::Revision(charge.revision),
            value: Some(charge.value.into()),
            reserve: &[],
            release: Vec::new(),
            time_to_live: None,
            fence: None,
            quota: None,
            // A new object that was charged first is refused next, and this also is its refund.
            reserve_use: Some(ReserveUse::Deletion),
        });
        let outcome = written.await?;
        Ok(matches!(outcome, WriteOutcome::Written(_)))
    }
}

const QUOTAS: Evaluator<'static> = Evaluator { group: "", resource: "resourcequotas" };
