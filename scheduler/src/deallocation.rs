//! Deallocation: finds ResourceClaims whose devices keep their pod from being scheduled.

use crate::{
    cycle::Filters,
    devices::{LEFT_OVER, Unusable},
    filter_status::{FilterStatus, FitError},
    plugins::UNAVAILABLE,
    pod::{ClaimKey, PodInfo},
    snapshot::Snapshot,
};

/// An allocated claim that no other pod uses and that cannot be used on a node where its pod fits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MisplacedClaim {
    pub key: ClaimKey,
    /// Its resourceVersion.
    pub revision: u64,
    /// Whether the scheduler made it, for extended resources, and has to delete it.
    pub is_own: bool,
}

/// A claim of an unschedulable pod that should be deallocated, so that it gets other devices.
pub fn misplaced_claim(
    pod: &PodInfo,
    snapshot: &Snapshot,
    error: &FitError,
) -> Option<MisplacedClaim> {
    if error.reasons.contains_key(&LEFT_OVER) {
        let (key, claim) = snapshot.devices().extended_claim(pod)?;
        let revision = claim.revision;
        return Some(MisplacedClaim { key: key.clone(), revision, is_own: true });
    }
    if !error.reasons.contains_key(&UNAVAILABLE) {
        return None;
    }
    let filters = Filters::new(pod, snapshot).ok()?;
    let devices = snapshot.devices().for_pod(pod).ok()??;
    let is_misplaced = FilterStatus::unresolvable(UNAVAILABLE);
    let mut nodes = snapshot.order().iter();
    nodes.find_map(|slot| {
        let (_, status) = filters.rejection(snapshot, *slot)?;
        if status != is_misplaced {
            return None;
        }
        let Err(Unusable::Claims(claims)) = devices.on_node(snapshot.node(*slot)) else {
            return None;
        };
        let (key, claim) = devices.idle(pod, &claims)?;
        let revision = claim.revision;
        Some(MisplacedClaim { key: key.clone(), revision, is_own: false })
    })
}
