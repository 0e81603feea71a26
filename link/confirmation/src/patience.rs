//! Decides how long a pod waits for its confirmation.
//!
//! Nodes stay with a server that hangs for longer than a pod usually waits, and learn of no ended
//! endpoint meanwhile. The pod's node sees the same server miss its heartbeats, and waits for them.

use std::time::Duration;

use kontiki_client::{Standing, Standings};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

/// A pod waits for this many lifetimes at most. Nodes need about two of them to leave a server.
const LIFETIMES_MAX: u32 = 3;

/// Returns when `lifetime` has passed since the call, or since a server was last found hanging.
pub async fn patience(mut standings: watch::Receiver<Standings>, lifetime: Duration) {
    let calm = async {
        while standings.wait_for(|now| !has_hanging_server(now)).await.is_ok() {
            if timeout(lifetime, standings.wait_for(has_hanging_server)).await.is_err() {
                return;
            }
            // Heartbeats that have ended must not shorten the wait, nor make this loop spin.
            if standings.has_changed().is_err() {
                break;
            }
        }
        sleep(lifetime).await;
    };
    let _ = timeout(lifetime * LIFETIMES_MAX, calm).await;
}

/// If all servers are late, no node moves, and this node may be the one that is cut off.
fn has_hanging_server(standings: &Standings) -> bool {
    let has = |wanted| standings.values().any(|standing| *standing == wanted);
    has(Standing::Late) && has(Standing::Answering)
}

#[cfg(test)]
mod tests {
    use kontiki_client::Standing::*;
    use tokio::time::{Instant, sleep_until};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_pod_waits_until_the_nodes_have_left_a_server_that_hangs() {
        // Each change is the time in milliseconds, and the standings of two servers from then on.
        for (changes, expected) in [
            (&[][..], 2_000),
            (&[(0, [Silent, Answering])], 2_000),
            (&[(0, [Late, Late])], 2_000),
            (&[(1_000, [Late, Answering]), (3_000, [Silent, Answering])], 5_000),
            (&[(0, [Late, Answering]), (500, [Answering, Answering])], 2_500),
            (&[(0, [Late, Answering])], 6_000),
        ] {
            let start = Instant::now();
            let (sender, standings) = watch::channel(Standings::new());
            let changing = async {
                for (millis, [first, second]) in changes {
                    sleep_until(start + Duration::from_millis(*millis)).await;
                    sender.send_replace([("a".into(), *first), ("b".into(), *second)].into());
                }
            };
            tokio::join!(patience(standings, Duration::from_secs(2)), changing);
            assert_eq!(start.elapsed().as_millis(), expected, "{changes:?}");
        }
    }
}
