//! Checking that all members hold the same state.
//!
//! Equal logs make equal states. A difference is a defect of a disk, of memory or of the code that
//! nothing else would show. The leader asks all members for the hash of their state at one revision.
//! Members that differ from a majority stop serving; without a majority no member can tell which one
//! is right, and all report it.
//!
//! Hashing reads everything, so the checksum of every block is verified on the way.

mod copies;
mod rests;

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    ops::ControlFlow,
    sync::Arc,
    time::Duration,
};

use futures::future::join_all;
use kontiki_base::CancellationToken;
use tokio::time::{Instant, sleep, timeout};

use self::rests::Rests;
use super::{Inner, Store};
use crate::{
    error::Error,
    metrics,
    mvcc::{self, record::Header},
    peer::{ExamineRequest, ExamineResponse},
    runtime::blocking,
    types::{MemberId, Revision},
};

/// How long a member may take to apply the revision; later it is left out.
const APPLY_MAX: Duration = Duration::from_secs(10);
/// How long a member may take to hash its state.
const HASH_MAX: Duration = Duration::from_secs(600);
/// The scheduling priority of hashing: below everything else on the machine.
const NICE: i32 = 15;
/// The pause between two checks of a large state, as a multiple of what a check took.
const PAUSE_FACTOR: u32 = 20;
const PAUSE_MAX: Duration = Duration::from_secs(3_600);

/// The hash of a member's state at the revision that was asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct MemberHash {
    member: MemberId,
    /// The oldest revision that the hash covers.
    compact_revision: Revision,
    hash: u64,
}

/// The result of a check.
#[derive(Clone, Debug, PartialEq, Eq)]
enum HashCheck {
    Equal,
    /// These members differ from a majority.
    Minority(BTreeSet<MemberId>),
    /// Members differ, and no hash has a majority.
    NoMajority,
}

/// Compares hashes that were taken at one revision. A majority of the compared `voters` must agree,
/// and only the `independent` ones count towards it. Pure.
fn compare(
    hashes: &[MemberHash],
    compact_revision: Revision,
    voters: &BTreeSet<MemberId>,
    independent: &BTreeSet<MemberId>,
) -> HashCheck {
    // After a compaction in between, hashes cannot be compared: the next check will do.
    let comparable: Vec<_> =
        hashes.iter().filter(|hash| hash.compact_revision == compact_revision).collect();
    let mut groups: BTreeMap<u64, BTreeSet<MemberId>> = BTreeMap::new();
    for hash in &comparable {
        groups.entry(hash.hash).or_default().insert(hash.member);
    }
    if groups.len() < 2 {
        return HashCheck::Equal;
    }
    let compared_voters = comparable.iter().filter(|hash| voters.contains(&hash.member)).count();
    // A single voter is no more credible than the learner that it differs from.
    let needed = (compared_voters / 2 + 1).max(2);
    let majority = groups.values().find(|group| group.intersection(independent).count() >= needed);
    majority.map_or(HashCheck::NoMajority, |majority| {
        let members = comparable.iter().map(|hash| hash.member);
        HashCheck::Minority(members.filter(|member| !majority.contains(member)).collect())
    })
}

/// Checks the hashes regularly while this member leads.
pub(super) async fn run(inner: Arc<Inner>, every: Duration, shutdown: CancellationToken) {
    let mut took = Duration::ZERO;
    loop {
        tokio::select! { biased;
            () = shutdown.cancelled() => return,
            () = sleep(every.max(PAUSE_MAX.min(took * PAUSE_FACTOR))) => {}
        }
        if inner.leadership.borrow().fence.is_none() {
            continue;
        }
        let start = Instant::now();
        tokio::select! { biased;
            () = shutdown.cancelled() => return,
            checked = inner.check_hashes() => if let Err(error) = checked {
                tracing::info!("the hash check failed: {error}");
            },
        }
        took = start.elapsed();
    }
}

impl Store {
    /// Checks that all members hold the same state, as the leader does every few minutes. Returns
    /// the members that differ from a majority, or all members if there is none.
    pub async fn compare_members(&self) -> Result<BTreeSet<MemberId>, Error> {
        self.0.check_hashes().await
    }
}

impl Inner {
    async fn check_hashes(&self) -> Result<BTreeSet<MemberId>, Error> {
        metrics::health().hash_checks.inc();
        let (first, _) = self.check_hashes_once().await?;
        if first == HashCheck::Equal {
            return Ok(BTreeSet::new());
        }
        // A member is only taken out of service for a difference that is found twice.
        let (second, hashes) = self.check_hashes_once().await?;
        if second != first {
            tracing::warn!(?first, ?second, "the members' states differed in one of two checks");
            return Ok(BTreeSet::new());
        }
        metrics::health().hash_mismatches.inc();
        self.report_mismatch(&second, &hashes).await;
        match second {
            HashCheck::Minority(members) => Ok(members),
            _ => Ok(hashes.iter().map(|(hash, _)| hash.member).collect()),
        }
    }

    /// One check, and the hashes with the revision that they were taken at.
    async fn check_hashes_once(&self) -> Result<(HashCheck, Vec<(MemberHash, Revision)>), Error> {
        let applied = self.state.applied();
        let at = applied.revision;
        let own = self.identity.member;
        let others = self.members().into_iter().map(|member| member.id).filter(|id| *id != own);
        let requests = others.map(|member| async move {
            let request = ExamineRequest::Hash { at };
            match timeout(HASH_MAX, self.peers.examine(member, &request)).await {
                Ok(Ok(ExamineResponse::Hash { compact_revision, hash })) => {
                    Some(MemberHash { member, compact_revision, hash })
                }
                other => {
                    tracing::debug!(%member, ?other, "no hash of a member");
                    None
                }
            }
        });
        let (theirs, (compact_revision, hash)) =
            tokio::try_join!(async { Ok(join_all(requests).await) }, self.hash_at(at))?;
        let own = MemberHash { member: own, compact_revision, hash };
        let hashes: Vec<MemberHash> = theirs.into_iter().flatten().chain([own]).collect();
        let voters: BTreeSet<MemberId> =
            self.membership_known().voter_ids().map(MemberId).collect();
        let all_agree = voters.iter().all(|&member| hashes.contains(&MemberHash { member, ..own }));
        let confirmed_before = if all_agree { applied.next_index } else { 0 };
        let independent = self.independent_voters(&voters, confirmed_before).await;
        let check = compare(&hashes, compact_revision, &voters, &independent);
        Ok((check, hashes.into_iter().map(|hash| (hash, at)).collect()))
    }

    /// The hash of this member's state at a revision, once that is applied, and the oldest revision
    /// that it covers.
    pub(super) async fn hash_at(&self, at: Revision) -> Result<(Revision, u64), Error> {
        let mut applied = self.state.watch_applied();
        let reached = timeout(APPLY_MAX, applied.wait_for(|applied| applied.revision >= at)).await;
        reached
            .map_err(|_| Error::Timeout {
                waited: APPLY_MAX,
                last: format!("this member has not applied revision {at}"),
            })?
            .map_err(|_| Error::ShutDown)?;
        let state = self.state.clone();
        let abandoned = self.tasks.shutdown().child_token();
        let _abandons_when_dropped = abandoned.clone().drop_guard();
        let hash = move || {
            let db = state.db();
            let view = db.read_once();
            let compact_revision = Header::load(&view)?.compact_revision;
            let mut rests = Rests::new(Instant::now());
            let mut progress = |bytes| {
                if let Some(rest) = rests.after(bytes, Instant::now) {
                    if abandoned.is_cancelled() {
                        return ControlFlow::Break(());
                    }
                    std::thread::sleep(rest);
                }
                ControlFlow::Continue(())
            };
            let (_, hash) = mvcc::hash::hash_with_progress(&view, Some(at), &mut progress)?;
            Ok((compact_revision, hash))
        };
        // On a thread of its own, because a pooled one would keep the low priority.
        let hash_with_low_priority = move || {
            let hasher = std::thread::Builder::new().name("raft-hash-check".to_owned());
            let hasher = hasher.spawn(move || {
                let thread = rustix::thread::gettid();
                let _ = rustix::process::setpriority_process(Some(thread), NICE);
                hash()
            });
            hasher?.join().map_err(|_| Error::from(io::Error::other("hashing panicked")))?
        };
        blocking(hash_with_low_priority).await.map_err(|_| Error::ShutDown)?
    }

    /// Reports a mismatch to all members that were compared.
    async fn report_mismatch(&self, check: &HashCheck, hashes: &[(MemberHash, Revision)]) {
        let lines: Vec<String> = hashes
            .iter()
            .map(|(hash, at)| format!("{} has {:016x} at revision {at}", hash.member, hash.hash))
            .collect();
        let finding = lines.join(", ");
        let is_minority = |member: &MemberId| matches!(check, HashCheck::Minority(members) if members.contains(member));
        let own = self.identity.member;
        let others = hashes.iter().map(|(hash, _)| hash.member).filter(|member| *member != own);
        let reports = others.map(|member| {
            let (finding, is_minority) = (finding.clone(), is_minority(&member));
            let request = ExamineRequest::HashMismatch { finding, is_minority };
            async move { (member, self.peers.examine(member, &request).await) }
        });
        for (member, reported) in join_all(reports).await {
            if let Err(error) = reported {
                tracing::warn!(%member, "failed to report a hash mismatch to a member: {error}");
            }
        }
        self.handle_hash_mismatch(&finding, is_minority(&own)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn learners_and_copies_outvote_nobody() {
        let ids = |ids: &[u64]| ids.iter().copied().map(MemberId).collect::<BTreeSet<_>>();
        let hashes = [(1, 7), (2, 7), (3, 8)].map(|(id, hash)| MemberHash {
            member: MemberId(id),
            compact_revision: Revision(1),
            hash,
        });
        let check = |voters: &[u64], independent: &[u64]| {
            compare(&hashes, Revision(1), &ids(voters), &ids(independent))
        };
        assert_eq!(check(&[1, 2, 3], &[1, 3]), HashCheck::NoMajority, "2 is a copy");
        assert_eq!(check(&[1, 3], &[1, 3]), HashCheck::NoMajority, "2 is a learner");
        assert_eq!(check(&[1], &[1]), HashCheck::NoMajority, "only one votes");
        assert_eq!(check(&[1, 2, 3], &[1, 2]), HashCheck::Minority(ids(&[3])), "3 is a copy");
    }

    #[test]
    fn member_that_differs_from_a_majority_is_found() {
        let check = |hashes: &[(u64, u64)], expected: HashCheck| {
            let hashes: Vec<MemberHash> = hashes
                .iter()
                .zip(1..)
                .map(|((compacted, hash), id)| MemberHash {
                    member: MemberId(id),
                    compact_revision: Revision(*compacted),
                    hash: *hash,
                })
                .collect();
            let all = hashes.iter().map(|hash| hash.member).collect();
            assert_eq!(compare(&hashes, Revision(1), &all, &all), expected, "{hashes:?}");
        };
        let minority =
            |ids: &[u64]| HashCheck::Minority(ids.iter().map(|id| MemberId(*id)).collect());
        check(&[(1, 7)], HashCheck::Equal);
        check(&[(1, 7), (1, 7), (1, 7)], HashCheck::Equal);
        check(&[(1, 7), (1, 8), (1, 7)], minority(&[2]));
        check(&[(1, 8), (1, 7), (1, 7)], minority(&[1]));
        check(&[(1, 7), (1, 8), (1, 9)], HashCheck::NoMajority);
        check(&[(1, 7), (1, 8)], HashCheck::NoMajority);
        check(&[(1, 7), (2, 8), (1, 7)], HashCheck::Equal);
        check(&[(1, 7), (1, 7), (1, 7), (1, 8), (1, 9)], minority(&[4, 5]));
    }
}
