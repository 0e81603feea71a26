//! Runs one static pod of a name at a time. A changed manifest is a new pod, and the old one may
//! still use the same files and ports.

use std::collections::{BTreeMap, VecDeque};

use parking_lot::Mutex;
use tokio::sync::Notify;

/// The static pods of each name, in order.
#[derive(Default)]
pub struct StaticPodQueue {
    /// Uids by name; the first runs.
    queues: Mutex<BTreeMap<String, VecDeque<String>>>,
    changed: Notify,
}

impl StaticPodQueue {
    /// Adds a pod to the end of the queue.
    pub fn join(&self, name: &str, uid: &str) {
        self.queues.lock().entry(name.to_owned()).or_default().push_back(uid.to_owned());
    }

    pub fn leave(&self, name: &str, uid: &str) {
        let mut queues = self.queues.lock();
        if let Some(queue) = queues.get_mut(name) {
            queue.retain(|waiting| waiting != uid);
            if queue.is_empty() {
                queues.remove(name);
            }
        }
        drop(queues);
        self.changed.notify_waiters();
    }

    /// Waits until all earlier pods of the name have left.
    pub async fn wait_until_first(&self, name: &str, uid: &str) {
        loop {
            let changed = self.changed.notified();
            if self.is_first(name, uid) {
                return;
            }
            changed.await;
        }
    }

    fn is_first(&self, name: &str, uid: &str) -> bool {
        self.queues
            .lock()
            .get(name)
            .is_none_or(|queue| queue.front().is_none_or(|next| next == uid))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn changed_static_pod_waits_for_old_one() {
        let queue = StaticPodQueue::default();
        for uid in ["old", "given-up", "new"] {
            queue.join("default/db", uid);
        }
        queue.join("default/web", "other");
        queue.wait_until_first("default/db", "old").await;
        queue.wait_until_first("default/web", "other").await;
        assert!(!queue.is_first("default/db", "new"));
        queue.leave("default/db", "given-up");
        assert!(!queue.is_first("default/db", "new"));
        let leaving = async { queue.leave("default/db", "old") };
        tokio::join!(queue.wait_until_first("default/db", "new"), leaving);
        queue.leave("default/db", "new");
        assert_eq!(queue.queues.lock().len(), 1);
    }
}
