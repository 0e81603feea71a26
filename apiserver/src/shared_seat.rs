//! What a request holds of the server's capacity: the seats in its priority level or, where priority
//! and fairness is off, an in-flight permit. Admission gives it back before it waits for a webhook,
//! so that one that hangs does not take it from other requests.

use std::sync::Arc;

use kontiki_access::flowcontrol::Seat;
use parking_lot::Mutex;
use tokio::sync::OwnedSemaphorePermit;

/// The seats or the permit of a request, if it holds any; shared with its
/// [`Writer`](crate::writer::Writer).
#[derive(Clone, Default)]
pub struct SharedSeat(Arc<Mutex<Permits>>);

#[derive(Default)]
struct Permits {
    seat: Option<Seat>,
    permit: Option<OwnedSemaphorePermit>,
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

    /// Takes the seats. Dropping them lets other requests have them.
    pub fn take(&self) -> Option<Seat> {
        self.0.lock().seat.take()
    }

    /// Lets other requests have the seats or the permit.
    pub fn give_back(&self) {
        drop(std::mem::take(&mut *self.0.lock()));
    }
}
