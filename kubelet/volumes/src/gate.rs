//! Which pods may use a copy of a replicated volume, and which wait for it.

use std::{collections::BTreeSet, path::PathBuf, sync::Arc};

use kontiki_replication::Access;
use parking_lot::Mutex;
use tokio::sync::Notify;

#[derive(Default)]
pub(crate) struct Gate {
    state: Mutex<State>,
    opened: Notify,
}

#[derive(Default)]
struct State {
    /// The device, while pods may begin to use it.
    device: Option<PathBuf>,
    /// The uids of the pods that have passed, and may have processes.
    users: BTreeSet<String>,
    /// The uids of the pods that have lost the device. They never get it again.
    losers: BTreeSet<String>,
    waiting: usize,
    /// How often the gate has been closed.
    closings: u64,
    problem: Option<String>,
}

/// A time in which the gate stays open, so that only this node's pods change the copy.
pub(crate) struct Tenure {
    pub device: PathBuf,
    gate: Arc<Gate>,
    closings: u64,
}

impl Tenure {
    pub(crate) fn lasts(&self) -> bool {
        self.gate.state.lock().closings == self.closings
    }
}

/// Counts a pod as waiting, until it is dropped.
struct Waiter<'a>(&'a Gate);

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.0.state.lock().waiting -= 1;
    }
}

impl Gate {
    /// Waits until the gate is open, and returns the device. Returns `None` for a pod that has lost
    /// the device before.
    pub(crate) async fn enter(&self, uid: &str) -> Option<PathBuf> {
        self.state.lock().waiting += 1;
        let _waiter = Waiter(self);
        loop {
            let opened = self.opened.notified();
            {
                let mut state = self.state.lock();
                if state.losers.contains(uid) {
                    return None;
                }
                if let Some(device) = state.device.clone() {
                    state.users.insert(uid.to_owned());
                    return Some(device);
                }
            }
            opened.await;
        }
    }

    pub(crate) fn tenure(self: &Arc<Gate>) -> Option<Tenure> {
        let state = self.state.lock();
        Some(Tenure { device: state.device.clone()?, gate: self.clone(), closings: state.closings })
    }

    pub(crate) fn leave(&self, uid: &str) {
        let mut state = self.state.lock();
        state.users.remove(uid);
        state.losers.remove(uid);
    }

    /// Opens the gate, with the pods that passed it under an earlier kubelet.
    pub(crate) fn open(&self, device: PathBuf, users: BTreeSet<String>) {
        let mut state = self.state.lock();
        state.device = Some(device);
        state.users.extend(users);
        self.opened.notify_waiters();
    }

    /// Closes the gate, and returns the pods inside. They count until [`Gate::expel`].
    pub(crate) fn close(&self) -> BTreeSet<String> {
        let mut state = self.state.lock();
        state.device = None;
        state.closings += 1;
        state.users.clone()
    }

    /// Records that all processes of the pods inside have got SIGKILL.
    pub(crate) fn expel(&self) {
        let mut state = self.state.lock();
        let users = std::mem::take(&mut state.users);
        state.losers.extend(users);
    }

    pub(crate) fn access(&self) -> Access {
        let state = self.state.lock();
        match (&state.device, state.users.is_empty()) {
            (_, false) => Access::InUse,
            (Some(_), true) => Access::Open,
            (None, true) => Access::Closed,
        }
    }

    pub(crate) fn has_user(&self, uid: &str) -> bool {
        self.state.lock().users.contains(uid)
    }

    /// Returns the device, if this pod may use it.
    pub(crate) fn device_of(&self, uid: &str) -> Option<PathBuf> {
        let state = self.state.lock();
        state.device.clone().filter(|_| state.users.contains(uid))
    }

    pub(crate) fn has_waiters(&self) -> bool {
        self.state.lock().waiting > 0
    }

    /// Returns the keeper's last failure, unless it has made progress since.
    pub(crate) fn problem(&self) -> Option<String> {
        self.state.lock().problem.clone()
    }

    /// Returns whether the problem is another than before.
    pub(crate) fn set_problem(&self, problem: Option<String>) -> bool {
        let mut state = self.state.lock();
        let is_new = state.problem != problem;
        state.problem = problem;
        is_new
    }
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt, poll};

    use super::*;

    #[test]
    fn tenure_ends_at_a_closing_even_if_the_gate_opens_again() {
        let gate = Arc::new(Gate::default());
        assert!(gate.tenure().is_none());
        gate.open(PathBuf::new(), BTreeSet::new());
        let tenure = gate.tenure().unwrap();
        assert!(tenure.lasts());
        gate.close();
        gate.open(PathBuf::new(), BTreeSet::new());
        assert!(!tenure.lasts());
    }

    #[tokio::test]
    async fn pod_waits_until_the_gate_opens_and_never_returns_after_a_loss() {
        let gate = Gate::default();
        let device = PathBuf::from("/dev/dm-7700");
        let mut entering = Box::pin(gate.enter("a"));
        assert!(poll!(&mut entering).is_pending() && gate.has_waiters());
        gate.open(device.clone(), BTreeSet::new());
        assert_eq!(entering.await, Some(device.clone()));
        assert!(!gate.has_waiters());

        assert_eq!(gate.close(), BTreeSet::from(["a".to_owned()]));
        assert_eq!(gate.access(), Access::InUse, "its processes may still run");
        assert_eq!(gate.enter("b").now_or_never(), None);
        gate.expel();
        assert_eq!(gate.access(), Access::Closed);

        gate.open(device, BTreeSet::new());
        assert_eq!(gate.enter("a").await, None);
        assert_eq!(gate.access(), Access::Open);
    }
}
