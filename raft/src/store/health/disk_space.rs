//! Refusing puts while no majority of the voters has free disk space.

use std::{collections::BTreeMap, sync::atomic::Ordering};

use super::{
    Inner,
    decisions::{self, VoterHealth},
};
use crate::{disk::SpaceLevel, metrics, peer::MemberHealth, types::MemberId};

impl Inner {
    pub(super) fn wake_reclaimer(&self) {
        if self.health.is_short_of_space() {
            self.reserve.needs_room.notify_one();
        }
    }

    /// Decides whether this leader accepts puts.
    pub(super) fn decide_on_puts(
        &self,
        own: &MemberHealth,
        voters: &BTreeMap<MemberId, VoterHealth>,
    ) {
        let accepts = decisions::accepts_puts(own, voters);
        metrics::health().takes_puts.set(i64::from(accepts));
        let worst = voters.values().map(|voter| voter.health.space).max();
        self.reserve.note_others(worst.filter(|_| !accepts).unwrap_or_default());
        let refused_before = self.health.refuses_puts.swap(!accepts, Ordering::Relaxed);
        if accepts && refused_before {
            tracing::info!("a majority of the voters has free disk space: puts are accepted again");
        } else if !accepts && !refused_before {
            let is_full = |voter: &VoterHealth| voter.health.space != SpaceLevel::Enough;
            let full = voters.iter().filter(|(_, voter)| is_full(voter));
            let full: Vec<String> = full.map(|(member, _)| member.to_string()).collect();
            tracing::error!(
                own = ?own.space, full = %full.join(" "),
                "no majority of the voters has free disk space: puts are refused, deletions and \
                 compactions are not"
            );
        }
    }
}
