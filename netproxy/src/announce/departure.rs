//! Moves the addresses of a stopping node to other nodes, while the node still accepts connections.

use std::sync::Arc;

use kontiki_base::CancellationToken;
use tokio::sync::{RwLock, RwLockReadGuard};

/// Tells the tasks that send reports to give up the node's addresses. Cheap to clone.
#[derive(Clone, Default)]
pub struct Departure {
    pub(super) begun: CancellationToken,
    /// Each reporting task holds a read lock until it has finished.
    reporters: Arc<RwLock<()>>,
}

impl Departure {
    /// Gives up the addresses, and waits until other nodes have had time to announce them. A node
    /// that offers no address does not wait.
    pub async fn hand_over(&self) {
        self.begun.cancel();
        drop(self.reporters.write().await);
    }

    /// Makes [`Self::hand_over`] wait until the returned guard is dropped.
    pub(super) async fn register_reporter(&self) -> RwLockReadGuard<'_, ()> {
        self.reporters.read().await
    }
}
