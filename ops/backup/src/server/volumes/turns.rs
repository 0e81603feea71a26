//! Verifies each volume's newest backup within a daily download budget. A turn reads one part of a
//! backup, and a round reads all parts.
//!
//! The catalog records each round's progress and the spent budget, so that the next leader can
//! continue.

use std::time::Duration;

use anyhow::{Context, Result};
use jiff::{SignedDuration, Timestamp};
use kontiki_repository::Reading;
use kontiki_transfer::state::{Entry, Verification};
use tokio::time::{sleep, timeout};

use super::{
    check::{self, OtherPassphrase},
    worker::Worker,
};

const PART_BYTES: u64 = 256 << 20;
/// The minimum number of bytes charged for a turn, which covers the index and the file list.
const TURN_BYTES_MIN: u64 = 256 << 10;
const ROUND_INTERVAL: SignedDuration = SignedDuration::from_hours(7 * 24);
/// The longest single sleep, so that a volume's first backup or a clock change is noticed.
const SLEEP_MAX: Duration = Duration::from_secs(60);
/// The delay after a failure. A destination that corrupts every repository must not cause one full
/// upload after another.
const AFTER_FAILURE: Duration = Duration::from_hours(1);
const DAY_SECONDS: u64 = 86_400;

pub(super) async fn run(worker: &Worker, bytes_a_day: u64) {
    if bytes_a_day == 0 {
        return;
    }
    let mut new_backups = worker.ledger.new_backups();
    // After a failure, a volume is skipped until all other volumes have had their turn.
    let mut failed = Vec::new();
    // Deleted claims are never saved again, so they keep a former passphrase.
    let mut locked = Vec::new();
    loop {
        let current = worker.ledger.current();
        let entries = current.iter().flat_map(|current| current.catalog.entries());
        let mut claims: Vec<Entry> = entries.cloned().collect();
        claims.retain(|entry| !locked.contains(&entry.saved));
        let now = Timestamp::now();
        let wait = spent_until(&claims, now, bytes_a_day).unwrap_or_default();
        let Some(entry) = next(&claims, &failed, now).filter(|_| wait.is_zero()) else {
            if wait.is_zero() {
                failed.clear();
            }
            let wait = if wait.is_zero() { SLEEP_MAX } else { wait.min(SLEEP_MAX) };
            let _ = timeout(wait, new_backups.changed()).await;
            continue;
        };
        match Box::pin(turn(worker, &entry.volume, bytes_a_day)).await {
            Ok(Turn::Done) => {}
            Ok(Turn::FormerPassphrase) => locked.push(entry.saved.clone()),
            Err(error) => {
                tracing::debug!("cannot verify the backup of {}: {error:#}", entry.volume);
                failed.push(entry.volume.clone());
                sleep(AFTER_FAILURE).await;
            }
        }
    }
}

enum Turn {
    Done,
    FormerPassphrase,
}

async fn turn(worker: &Worker, volume: &str, bytes_a_day: u64) -> Result<Turn> {
    let _turn = worker.maintenance.lock().await;
    // The catalog is read again, because a clean-up may have deleted the restic snapshot before the
    // lock was acquired.
    let current = worker.ledger.current().context("no backup is current")?;
    let entry = current.catalog.entries().find(|entry| entry.volume == volume);
    let Some(entry) = entry else { return Ok(Turn::Done) };
    let Some(saved) = &entry.saved else { return Ok(Turn::Done) };
    let path = &saved.repository;
    let mut round = entry.verification;
    let read = async {
        let repository = check::open(worker, path).await?;
        let bytes = repository.size().await?;
        if round.parts == 0 {
            round.parts = bytes.div_ceil(PART_BYTES).clamp(1, u32::MAX.into()) as u32;
            round.parts_read = 0;
        }
        let part = Reading::Part { index: round.parts_read, parts: round.parts };
        repository.check(std::slice::from_ref(&saved.snapshot), part, &|_| {}).await?;
        round = advance(round, cost(bytes / u64::from(round.parts), bytes_a_day), Timestamp::now());
        anyhow::Ok(())
    };
    let outcome = Box::pin(read).await;
    let is_deleted = current.entry(volume).is_none();
    if is_deleted && outcome.as_ref().is_err_and(|error| error.is::<OtherPassphrase>()) {
        return Ok(Turn::FormerPassphrase);
    }
    Box::pin(check::react(worker, entry, path, outcome)).await?;
    let note = |entry: &mut Entry| {
        if check::is_continued(entry, path) {
            entry.verification = round;
        }
    };
    worker.ledger.update(volume, note).await?;
    Ok(Turn::Done)
}

/// Returns how long to wait after a turn that has read `bytes`, to stay within the daily budget.
fn cost(bytes: u64, bytes_a_day: u64) -> Duration {
    Duration::from_secs(bytes.max(TURN_BYTES_MIN).saturating_mul(DAY_SECONDS) / bytes_a_day)
}

fn advance(mut round: Verification, cost: Duration, now: Timestamp) -> Verification {
    round.parts_read += 1;
    round.paid_until = now.checked_add(cost).ok();
    if round.parts_read >= round.parts {
        round = Verification { completed: Some(now), parts: 0, parts_read: 0, ..round };
    }
    round
}

/// Returns the time until the download budget has room again, or `None` if it has room now. A
/// `paid_until` that is too far ahead comes from a wrong clock or from an earlier, smaller budget,
/// and is ignored.
fn spent_until(claims: &[Entry], now: Timestamp, bytes_a_day: u64) -> Option<Duration> {
    let times = claims.iter().filter_map(|entry| entry.verification.paid_until);
    let waits = times.filter_map(|time| Duration::try_from(time.duration_since(now)).ok());
    waits.filter(|wait| *wait <= cost(4 * PART_BYTES, bytes_a_day)).max()
}

/// Returns the due volume that has waited longest since its last turn.
fn next<'a>(claims: &'a [Entry], failed: &[String], now: Timestamp) -> Option<&'a Entry> {
    let is_due = |entry: &&Entry| {
        let Verification { completed, parts, .. } = entry.verification;
        let is_old = completed.is_none_or(|time| now.duration_since(time).abs() >= ROUND_INTERVAL);
        entry.saved.is_some()
            && entry.checked.is_some()
            && !failed.contains(&entry.volume)
            && (parts > 0 || is_old)
    };
    claims.iter().filter(is_due).min_by_key(|entry| entry.verification.paid_until)
}

#[cfg(test)]
mod tests {
    use kontiki_transfer::state::Saved;

    use super::*;

    #[test]
    fn volumes_take_turns_within_the_budget() {
        const BUDGET: u64 = 2 << 30;
        let start = Timestamp::UNIX_EPOCH;
        let entry = |volume: &str, size: u64| Entry {
            volume: volume.to_owned(),
            saved: Some(Saved {
                repository: String::new(),
                snapshot: String::new(),
                time: start,
                size,
            }),
            checked: Some(start),
            ..Entry::default()
        };
        let mut claims = [entry("large", 40 << 30), entry("small", 1 << 20)];
        let mut bytes_read = 0;
        let mut rounds = [0, 0];
        for minute in 0..30 * 24 * 60 {
            let now = start + SignedDuration::from_mins(minute);
            let has_room = spent_until(&claims, now, BUDGET).unwrap_or_default().is_zero();
            let Some(due) = next(&claims, &[], now).filter(|_| has_room) else { continue };
            let index = usize::from(due.volume == "small");
            let size = due.saved.as_ref().unwrap().size;
            let round =
                Verification { parts: size.div_ceil(PART_BYTES) as u32, ..due.verification };
            bytes_read += size / u64::from(round.parts);
            let round = advance(round, cost(size / u64::from(round.parts), BUDGET), now);
            rounds[index] += u32::from(round.completed == Some(now));
            claims[index].verification = round;
        }
        assert_eq!(rounds, [1, 5]);
        assert!(bytes_read <= 30 * BUDGET, "{bytes_read}");
    }
}
