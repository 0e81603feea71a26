//! What was seen of the work of scheduler and controllers, and of an operator.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{Generation, Revision, Seconds};

/// A linearizable list of the Leases that scheduler and controllers renew.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct LeaderLeases {
    pub(crate) server: String,
    pub(crate) began: Seconds,
    pub(crate) ended: Seconds,
    pub(crate) generation: Generation,
    /// By name: the revision of the last write, and the member that made it.
    pub(crate) renewals: BTreeMap<String, (Revision, u64)>,
}

/// A list of the pods that a PodDisruptionBudget selects.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Budget {
    pub(crate) at: Seconds,
    pub(crate) generation: Generation,
    pub(crate) min_available: usize,
    pub(crate) ready: Vec<String>,
}

/// A list of dependents, followed by a list of the custom resources that own them.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Owners {
    /// When the second list was complete.
    pub(crate) at: Seconds,
    pub(crate) generation: Generation,
    /// The UIDs that dependents name as their owners.
    pub(crate) referenced: BTreeSet<String>,
    /// UIDs of owners that are not being deleted.
    pub(crate) active: BTreeSet<String>,
    /// UIDs of owners that are being deleted.
    pub(crate) deleting: BTreeSet<String>,
}
