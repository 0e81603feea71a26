//! When certificates are renewed: after two thirds of their lifetime, by the process that uses them.

use std::{future::Future, time::Duration};

use anyhow::Result;
use jiff::{SignedDuration, Timestamp};
use kontiki_base::{backoff::Backoff, pki::LEAF_LIFETIME};

/// The longest sleep between checks of the time. A server that started with its clock far behind has
/// expired certificates from the moment the clock is corrected.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Shortest and longest time between failed attempts. The longest is short, because a node whose
/// certificates expired during an outage is out of service until its next attempt.
const RETRY_MIN: Duration = Duration::from_secs(10);
const RETRY_MAX: Duration = Duration::from_secs(20);

/// When to renew a certificate that is valid from `made` to `ends`.
pub fn due(made: Timestamp, ends: Timestamp) -> Timestamp {
    let life = made.duration_until(ends).max(SignedDuration::ZERO);
    made.saturating_add(life / 3 * 2).unwrap_or(ends)
}

/// When to renew a certificate from a file. The start of its validity is that of its authority, so the
/// usual lifetime is assumed.
pub fn due_of_found(chain_pem: &str) -> Result<Timestamp> {
    let ends = crate::expiry(chain_pem)?;
    let usual = SignedDuration::try_from(LEAF_LIFETIME).unwrap_or(SignedDuration::MAX);
    Ok(due(ends.saturating_sub(usual).unwrap_or(Timestamp::MIN), ends))
}

/// Calls `renew` at `next`, and again at each time that it returns.
pub async fn keep<C, R, F>(clock: C, mut next: Timestamp, mut renew: R)
where
    C: Fn() -> Timestamp,
    R: FnMut() -> F,
    F: Future<Output = Result<Timestamp>>,
{
    let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
    loop {
        while let Ok(wait) = Duration::try_from(clock().duration_until(next))
            && !wait.is_zero()
        {
            tokio::time::sleep(wait.min(CHECK_INTERVAL)).await;
        }
        match renew().await {
            // Certificates that are due at once must not cause a tight loop.
            Ok(due) => {
                backoff.reset();
                next = due.max(clock().saturating_add(RETRY_MIN).unwrap_or(due));
            }
            Err(error) => {
                tracing::warn!("certificates are not renewed: {error:#}");
                backoff.wait().await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use anyhow::bail;
    use tokio::time::{Instant, timeout};

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    fn start() -> Timestamp {
        "2026-01-01T00:00:00Z".parse().unwrap()
    }

    /// Hours at which certificates with this lifetime are renewed; the attempts in `fails` fail.
    async fn renewals(life: Duration, within: Duration, fails: &[usize]) -> Vec<u64> {
        let began = Instant::now();
        let clock = move || start() + began.elapsed();
        let attempts = Arc::new(Mutex::new(Vec::new()));
        let noted = attempts.clone();
        let renew = || {
            let mut attempts = noted.lock().unwrap();
            attempts.push(began.elapsed().as_secs() / HOUR.as_secs());
            let failed = fails.contains(&attempts.len());
            async move {
                if failed {
                    bail!("no server answers");
                }
                Ok(due(clock(), clock() + life))
            }
        };
        let first = due(start(), start() + life);
        timeout(within, keep(clock, first, renew)).await.unwrap_err();
        let attempts = attempts.lock().unwrap();
        attempts.clone()
    }

    #[tokio::test(start_paused = true)]
    async fn certificates_are_renewed_after_two_thirds_of_their_lifetime() {
        assert_eq!(renewals(30 * HOUR, 90 * HOUR, &[]).await, [20, 40, 60, 80]);
    }

    #[tokio::test(start_paused = true)]
    async fn certificates_are_renewed_soon_after_the_clock_is_set_forward() {
        let began = Instant::now();
        let clock = || if began.elapsed().is_zero() { start() } else { start() + 100 * HOUR };
        let mut attempts = 0;
        let renew = || {
            attempts += 1;
            std::future::ready(Ok(Timestamp::MAX))
        };
        timeout(HOUR / 60, keep(clock, start() + 20 * HOUR, renew)).await.unwrap_err();
        assert_eq!(attempts, 1);
    }

    #[tokio::test(start_paused = true)]
    async fn failed_renewal_is_retried_before_expiry() {
        let attempts = renewals(30 * HOUR, 30 * HOUR, &Vec::from_iter(1..100)).await;
        assert_eq!(attempts, [20; 100]);
    }

    #[tokio::test(start_paused = true)]
    async fn certificates_that_are_due_at_once_are_renewed_with_pauses() {
        let attempts = renewals(Duration::ZERO, HOUR / 6, &[]).await;
        assert!(attempts.len() <= 61, "{} attempts in ten minutes", attempts.len());
    }
}
