//! A request's share of the server's capacity: its flow control seats or, if flow control is off,
//! an in-flight permit. Admission releases it before waiting for a webhook, so that a hanging
//! webhook does not block other requests, and does not look like overload.

use std::sync::Arc;

use kontiki_access::flowcontrol::Seat;
use parking_lot::Mutex;
use tokio::sync::OwnedSemaphorePermit;

use crate::backlog::Entry;

/// The seats or the permit of a request, if it holds any; shared with its
/// [`Writer`](crate::writer::Writer).
#[derive(Clone, Default)]
pub struct SharedSeat(Arc<Mutex<Permits>>);

#[derive(Default)]
struct Permits {
    seat: Option<Seat>,
    permit: Option<OwnedSemaphorePermit>,
    entry: Option<Entry>,
}

impl SharedSeat {
    /// Holds seats until they are taken.
    pub fn hold(&self, seat: Seat) {
        self.0.lock().seat = Some(seat);
    }

    /// Holds an in-flight permit until the request ends.
    pub fn hold_permit(&self, permit: OwnedSemaphorePermit) {
        self.0.lock().permit = Some(permit);
    }

    pub(crate) fn hold_entry(&self, entry: Entry) {
        self.0.lock().entry = Some(entry);
    }

    /// Call this before a wait that has nothing to do with the server's load.
    pub(crate) fn leave_backlog(&self) {
        self.0.lock().entry = None;
    }

    /// Waits for a client, a webhook or a lock, whose slowness must not look like overload.
    pub(crate) async fn outside_backlog<T>(&self, waiting: impl Future<Output = T>) -> T {
        let Some(mut entry) = self.0.lock().entry.take() else { return waiting.await };
        let output = entry.excluding(waiting).await;
        self.hold_entry(entry);
        output
    }

    /// Takes the seats. Dropping them lets other requests have them.
    pub fn take(&self) -> Option<Seat> {
        self.0.lock().seat.take()
    }

    /// Lets other requests have the seats or the permit.
    pub fn give_back(&self) {
        drop(std::mem::take(&mut *self.0.lock()));
    }
}
