//! The controller of ReplicationControllers, which are planned as ReplicaSets are.

use k8s_openapi::api::core::v1::ReplicationController;

use super::{controllers_of, plan, refused_by_quota};
use crate::{
    action::{Context, Plan},
    cluster_cache::{Change, ClusterCache, Key},
    controller::{Controller, Keys},
};

/// The controller of ReplicationControllers.
pub(crate) struct ReplicationManager;

impl Controller for ReplicationManager {
    fn name(&self) -> &'static str {
        "replicationcontroller-controller"
    }

    fn queue_name(&self) -> &'static str {
        "replicationmanager"
    }

    fn event_source(&self) -> &'static str {
        "replication-controller"
    }

    fn wake(&self, cache: &ClusterCache, change: &Change<'_>, keys: &mut Keys) {
        match change {
            Change::ReplicationController(delta) => {
                keys.extend(delta.sides().map(Key::from_object))
            }
            Change::Pod(delta) => {
                for pod in delta.sides() {
                    keys.extend(controllers_of::<ReplicationController>(cache, pod));
                }
            }
            Change::ResourceQuota(_) => {
                keys.extend(refused_by_quota::<ReplicationController>(
                    cache,
                    change.metadata().sides().next(),
                ));
            }
            _ => {}
        }
    }

    fn all(&self, cache: &ClusterCache, keys: &mut Keys) {
        keys.extend(cache.replication_controllers.keys().cloned());
    }

    fn plan(&self, cache: &ClusterCache, key: &Key, context: Context<'_>) -> Plan {
        plan::<ReplicationController>(cache, key, context)
    }
}
