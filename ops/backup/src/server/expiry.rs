//! Deletes expired state backups. Their volume data is cleaned up later.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use anyhow::{Context, Result};
use kontiki_api::cluster_version::Feature;
use kontiki_config::backups::Retention;
use kontiki_raft::Store;
use kontiki_repository::Objects;

use super::{
    catalog,
    destination::Destination,
    inventory::{Inventory, extra_key, pin_key},
    metrics::FAILURES,
    name::Name,
    plan, record,
};

#[derive(Clone)]
pub(super) struct Expiry {
    pub(super) store: Store,
    pub(super) destination: Arc<Destination>,
    pub(super) configured: Retention,
    pub(super) has_volumes: bool,
}

impl Expiry {
    /// Returns the effective retention policy. Only `last` applies until the cluster version allows
    /// the other rules, because an older leader would ignore them.
    pub(super) fn retention(&self) -> Retention {
        if Feature::BackupRetention.is_allowed_by(self.store.cluster_version()) {
            return self.configured;
        }
        let last = self.configured.last;
        Retention {
            last,
            hourly: 0,
            daily: 0,
            weekly: 0,
            monthly: 0,
            deleted_claims: Duration::ZERO,
        }
    }

    /// Deletes the expired backups that precede `newest` in its generation. A failure is only
    /// counted and logged.
    pub(super) async fn apply(&self, newest: Name) {
        if let Err(error) = self.delete_expired(newest).await {
            FAILURES.inc();
            tracing::warn!("cannot delete old backups in {}: {error:#}", self.destination);
        }
    }

    async fn delete_expired(&self, newest: Name) -> Result<()> {
        let inventory = Inventory::read(&self.destination).await?;
        let names = inventory.backups.iter().map(|stored| stored.name);
        let own: Vec<Name> = names.filter(|name| name.precedes(&newest)).chain([newest]).collect();
        for &name in &inventory.extras {
            if name.precedes(&newest) && !inventory.has_backup(name) {
                self.destination.remove(&extra_key(name)).await?;
            }
        }
        // Extra backups must not make regular backups expire, so the regular ones are evaluated
        // separately.
        let is_extra = |name: &Name| inventory.extras.contains(name);
        let regular: Vec<Name> = own.iter().copied().filter(|name| !is_extra(name)).collect();
        let mut expired = plan::expired(&regular, &self.retention());
        expired.extend(plan::expired(&own, &self.retention()).into_iter().filter(is_extra));
        expired.retain(|name| !inventory.pins.contains(name));
        if expired.is_empty() {
            return Ok(());
        }
        // The last verified backup is kept, because all later backups may be damaged.
        let verified = record::read(&self.store).await?.0.and_then(|record| record.verified);
        expired.retain(|name| Some(name.time) != verified);
        let mut needed = self.last_of_claims(&inventory, newest).await?;
        // Only a lost catalog could tell whether its backup has the last data of some claim, so a
        // person has to give that backup up.
        needed.extend(inventory.lost_catalogs());
        for name in expired.into_iter().filter(|name| !needed.contains(name)) {
            // The backup may have been pinned since the listing.
            let pin = pin_key(name);
            if Objects::list(&*self.destination, &pin).await?.is_empty() {
                self.destination.delete(name).await.with_context(|| name.to_string())?;
            }
        }
        Ok(())
    }

    /// Returns the backups that are, or may turn out to be, the last backup of a deleted claim.
    async fn last_of_claims(&self, inventory: &Inventory, newest: Name) -> Result<BTreeSet<Name>> {
        let mut needed = BTreeSet::new();
        let name = inventory.catalogs.range(..=newest).next_back();
        let Some(name) = name.filter(|name| name.has_origin_of(&newest)) else { return Ok(needed) };
        // Even if this server does not back up volumes, another server may, so the catalog still
        // counts. But if no server does, no new catalog will ever expire its claims. The catalog is
        // therefore ignored once it is older than the retention of deleted claims.
        let keep_deleted = self.retention().deleted_claims;
        let age = Duration::try_from(newest.time.duration_since(name.time)).unwrap_or_default();
        if keep_deleted.is_zero() || (!self.has_volumes && age >= keep_deleted) {
            return Ok(needed);
        }
        if let Some(catalog) = catalog::read(&self.destination, *name).await? {
            needed.insert(*name);
            let deleted = catalog.deleted.iter().filter(|claim| claim.keeps_backup);
            needed.extend(deleted.filter_map(|claim| Name::parse(&claim.backup)));
        }
        Ok(needed)
    }
}
