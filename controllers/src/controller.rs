//! The interface of controllers: which keys a change concerns, and what to do next for one key.
//!
//! A controller has no state of its own and does no I/O. It is a row in `crate::builtin`.

use std::{collections::BTreeSet, time::Duration};

use kontiki_json::Value;

use crate::{
    action::{Context, Plan},
    cluster_cache::{Change, ClusterCache, Key},
    documents::{Document, Responses},
    live_owners::LiveOwners,
    namespace_content::Content,
};

/// Keys to be queued.
pub type Keys = BTreeSet<Key>;

/// What the API server is asked before a plan is made, because no cache has it.
#[derive(Clone, Debug, PartialEq)]
pub enum Query {
    /// The objects in this namespace, of all resources.
    NamespaceContent(String),
    /// The specs of SubjectAccessReviews.
    Access(Vec<Value>),
    /// Owners that the cache does not show, by their paths.
    Owners(BTreeSet<String>),
    /// Documents to fetch from the API server. Each request succeeds or fails independently.
    Documents(BTreeSet<Document>),
}

/// The results of a [`Query`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct QueryResults {
    /// The objects in the namespace.
    pub content: Option<Content>,
    /// For each SubjectAccessReview, whether it was allowed.
    pub allowed: Vec<bool>,
    pub owners: LiveOwners,
    /// For each document, the answer.
    pub responses: Responses,
}

/// The number of workers for controllers that write whenever a pod comes or goes. A worker waits
/// for its writes, so on a busy server a small pool would fall ever further behind.
pub(crate) const POD_CHURN_WORKERS: usize = 32;

/// How soon a key is planned after a change. Each plan covers all earlier changes too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Urgency {
    /// The key never waits for other keys, as long as a worker is free.
    Urgent,
    /// The key waits for some seconds if the controller's writes do not keep up.
    Ordinary,
    /// The change is bookkeeping, so the key first waits a moment for a further one.
    Minor,
}

/// One control loop.
pub trait Controller: Send + Sync + 'static {
    /// Its name, as `--controllers` takes it.
    fn name(&self) -> &'static str;

    /// The name of its work queue in metrics.
    fn queue_name(&self) -> &'static str {
        self.name()
    }

    /// The component its Events come from.
    fn event_source(&self) -> &'static str {
        self.name()
    }

    /// How many keys are worked on at once.
    fn workers(&self) -> usize {
        5
    }

    /// Returns how long pod changes are batched before a key is planned. `pause` grows with the
    /// cluster; see [`kontiki_client::ClusterSize::batch_interval`].
    fn batch_period(&self, _pause: Duration) -> Duration {
        Duration::ZERO
    }

    /// Returns how soon a key that [`Controller::wake`] has added is planned.
    fn urgency(&self, _cache: &ClusterCache, _change: &Change<'_>, _key: &Key) -> Urgency {
        Urgency::Urgent
    }

    /// Adds the keys that a change concerns. The cache already shows the change.
    fn wake(&self, cache: &ClusterCache, change: &Change<'_>, keys: &mut Keys);

    /// Adds the keys to reconcile when the failure detector's verdict on a node changes.
    fn wake_by_verdict(&self, _cache: &ClusterCache, _node: &str, _keys: &mut Keys) {}

    /// Forgets what it has concluded from changes, because another leader may have made them.
    fn begin_term(&self) {}

    /// Adds all keys, after a change of the leader.
    fn all(&self, cache: &ClusterCache, keys: &mut Keys);

    /// Whether all its keys are planned again when the cluster's CA bundle changes.
    fn publishes_ca(&self) -> bool {
        false
    }

    /// What has to be queried before this key can be planned.
    fn query(&self, _cache: &ClusterCache, _key: &Key) -> Option<Query> {
        None
    }

    /// Returns further documents to fetch, based on the responses to the first query.
    fn follow_up(&self, _cache: &ClusterCache, _key: &Key, _: &Responses) -> BTreeSet<Document> {
        BTreeSet::new()
    }

    /// What to do next. A pure function: equal arguments give equal plans, unless the controller
    /// remembers changes within a term.
    fn plan(&self, cache: &ClusterCache, key: &Key, context: Context<'_>) -> Plan;
}
