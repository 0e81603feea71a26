//! Tracks the endpoints that have stopped being ready, until this node has stopped using them. Does
//! no I/O.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    time::Duration,
};

use kontiki_client::{Change, ObjectKey};
use kontiki_feed::{Endpoint, EndpointSlice};
use tokio::time::Instant;

use crate::wire::{IN_USE_MAX, Report};

/// How long an endpoint is tracked after it has left its slice. No pod waits for that long, and
/// another pod may have got the address.
const GONE_MAX: Duration = Duration::from_secs(30);

struct End {
    /// The endpoint may be unused before this revision only because it has not been added yet.
    revision: u64,
    gone_since: Option<Instant>,
    /// Rules fall back to a terminating endpoint that serves when their Service has no ready one.
    may_return: bool,
}

impl End {
    fn has_expired(&self, now: Instant) -> bool {
        self.gone_since.is_some_and(|since| now - since > GONE_MAX)
    }
}

#[derive(Default)]
pub(crate) struct EndedEndpoints {
    ends: BTreeMap<(SocketAddr, ObjectKey), End>,
    /// The highest revision of any slice.
    latest: u64,
    reported: u64,
    pruned: Option<Instant>,
}

impl EndedEndpoints {
    pub(crate) fn record_revision(&mut self, change: &Change<EndpointSlice>) {
        let version = change.new.as_ref().and_then(|new| new.metadata.resource_version.as_ref());
        let revision = version.and_then(|text| text.parse().ok()).unwrap_or(0);
        self.latest = self.latest.max(revision);
    }

    /// Call this after [`EndedEndpoints::record_revision`].
    pub(crate) fn record_endpoints(&mut self, change: &Change<EndpointSlice>, now: Instant) {
        // Without a server that takes reports, nothing else would forget these.
        if self.pruned.is_none_or(|pruned| now - pruned > GONE_MAX) {
            self.pruned = Some(now);
            self.ends.retain(|_, end| !end.has_expired(now));
        }
        let old = change.old.as_deref();
        let new = change.new.as_deref();
        for (address, _) in only_in(old, new) {
            let end = End { revision: self.latest, gone_since: Some(now), may_return: false };
            self.ends.insert((address, change.key.clone()), end);
        }
        let (ready, unready): (Vec<_>, Vec<_>) =
            only_in(new, old).into_iter().partition(|(_, endpoint)| endpoint.is_ready());
        for (address, _) in ready {
            self.ends.remove(&(address, change.key.clone()));
        }
        for (address, entry) in unready {
            let may_return = entry.terminating == Some(true);
            let end = End { revision: self.latest, gone_since: None, may_return };
            self.ends.insert((address, change.key.clone()), end);
        }
    }

    /// Returns whether `report` stays the same until a slice changes.
    pub(crate) fn is_settled(&self, report: &Report) -> bool {
        report.in_use.is_empty() && report.revision == self.latest
    }

    /// Returns the current report, or `None` if it would be too large. All changes up to
    /// `recorded` must have been recorded.
    pub(crate) fn report(
        &mut self,
        recorded: u64,
        is_free: impl Fn(u64, &[SocketAddr]) -> bool,
        now: Instant,
    ) -> Option<Report> {
        // Under steady changes the rules never have the latest revision, so theirs is searched.
        let mut highest = self.latest.min(recorded);
        while self.reported < highest {
            let middle = self.reported + (highest - self.reported).div_ceil(2);
            if is_free(middle, &[]) {
                self.reported = middle;
            } else {
                highest = middle - 1;
            }
        }
        let mut in_use = BTreeSet::new();
        self.ends.retain(|(address, _), end| {
            if end.has_expired(now) {
                return false;
            }
            let is_used = end.revision > self.reported || !is_free(self.reported, &[*address]);
            in_use.extend(is_used.then_some(*address));
            is_used || end.may_return
        });
        (in_use.len() <= IN_USE_MAX).then_some(Report { revision: self.reported, in_use })
    }
}

/// Returns the entries of `slice`, for each of its ports, that `other` does not have in that form.
fn only_in<'a>(
    slice: Option<&'a EndpointSlice>,
    other: Option<&EndpointSlice>,
) -> Vec<(SocketAddr, &'a Endpoint)> {
    let Some(slice) = slice else { return Vec::new() };
    let other = other.filter(|other| other.ports == slice.ports);
    let differs =
        |entry: &&Endpoint| other.is_none_or(|other| other.endpoints.binary_search(entry).is_err());
    let with_ports =
        |entry| crate::endpoints::addresses(slice, entry).map(move |address| (address, entry));
    slice.endpoints.iter().filter(differs).flat_map(with_ports).collect()
}
