//! The number of nodes, by which everything slows down that all nodes do.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::time::{Instant, sleep_until};

/// Shorter pauses are left out: timers count milliseconds.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_PER_NODE: Duration = Duration::from_micros(800);
/// The largest cluster that Kubernetes supports.
const NODES_MAX: u32 = 5_000;

/// The number of nodes as far as it is known. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct ClusterSize(Arc<AtomicUsize>);

impl ClusterSize {
    pub fn set(&self, nodes: usize) {
        self.0.store(nodes, Relaxed);
    }

    /// The time between two messages of one kind to a node. Changes gather meanwhile, so a server's
    /// rate of messages does not grow with the cluster.
    pub fn pause(&self) -> Duration {
        ClusterSize::pause_for(self.0.load(Relaxed))
    }

    /// A connection that carries the feed of a busy cluster is never silent for this long.
    pub(crate) fn silence(&self) -> Duration {
        self.pause() * 5 / 4
    }

    pub fn pause_for(nodes: usize) -> Duration {
        PAUSE_PER_NODE * u32::try_from(nodes).unwrap_or(NODES_MAX).min(NODES_MAX)
    }
}

/// Spaces the messages of one kind to one node.
#[derive(Default)]
pub struct Pacer {
    last: Option<Instant>,
}

impl Pacer {
    /// Waits until a message may be sent, for `pause` at most.
    pub async fn wait(&mut self, pause: Duration) {
        if pause < PAUSE_MIN {
            return;
        }
        let now = Instant::now();
        let next = self.last.map(|last| last + pause).filter(|next| *next > now);
        // After a quiet time one change concerns all nodes, and requests would wait behind them all.
        let due = next.unwrap_or_else(|| now + pause.mul_f64(rand::random()));
        sleep_until(due).await;
        self.last = Some(due);
    }
}
