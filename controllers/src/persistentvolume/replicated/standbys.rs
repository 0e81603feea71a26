//! The queue in which standbys get other nodes. It is apart from takeovers, which must not wait.

use kontiki_replication::StoredRecord;

use super::{failover::Failover, moves, replacement};
use crate::{
    action::{Context, Plan},
    cluster_cache::{Change, ClusterCache, Key},
    controller::{Controller, Keys},
};

/// The controller of moves and replacements. Its keys are volumes.
pub(crate) struct Standbys;

impl Controller for Standbys {
    fn name(&self) -> &'static str {
        super::NAME
    }

    fn queue_name(&self) -> &'static str {
        "replicated_standbys"
    }

    /// The volumes of a deleted Node are all due at once, and would count on the same room.
    fn workers(&self) -> usize {
        1
    }

    fn wake(&self, cache: &ClusterCache, change: &Change<'_>, keys: &mut Keys) {
        Failover.wake(cache, change, keys);
    }

    fn all(&self, cache: &ClusterCache, keys: &mut Keys) {
        Failover.all(cache, keys);
    }

    fn plan(&self, cache: &ClusterCache, key: &Key, context: Context<'_>) -> Plan {
        let Some(volume) = cache.persistent_volumes.get(key).map(|volume| &**volume) else {
            return Plan::nothing("it does not exist");
        };
        if StoredRecord::read(volume).is_none_or(|stored| stored.record.is_restored) {
            return Plan::nothing("its record is restored, or cannot be read");
        }
        let mut plan = Plan::default();
        moves::plan(cache, volume, context, &mut plan);
        if plan.is_idle() {
            replacement::plan(cache, volume, context, &mut plan);
        }
        if plan.is_idle() {
            plan.then(replacement::forget_former_node(volume));
        }
        plan
    }
}
