//! Accounts for a request body's places in the budget, and for its connection's buffered frames.

use std::sync::atomic::Ordering::Relaxed;

use super::{Places, SMALL_FRAME_MAX};

/// The budget accounting of a request body, which lives as long as the body.
pub(crate) struct Upload {
    pub(crate) places: Places,
    /// Whether HTTP/2 may have buffered frames for this body. False only if the last read found no
    /// frame.
    may_have_frames: bool,
}

impl Upload {
    pub(crate) fn new(places: Places) -> Upload {
        places.seat.uploads_with_frames.fetch_add(1, Relaxed);
        Upload { places, may_have_frames: true }
    }

    /// Notes that a frame other than the last has left the buffers of HTTP/2.
    pub(crate) fn note_frame(&mut self, length: usize) {
        let seat = &self.places.seat;
        if !std::mem::replace(&mut self.may_have_frames, true) {
            seat.uploads_with_frames.fetch_add(1, Relaxed);
        }
        if (1..=SMALL_FRAME_MAX).contains(&length) {
            let _ = seat.waiting_frames.try_update(Relaxed, Relaxed, |count| count.checked_sub(1));
        }
    }

    /// Notes that no frame waits for this body.
    pub(crate) fn note_empty(&mut self) {
        let seat = &self.places.seat;
        if std::mem::take(&mut self.may_have_frames)
            && seat.uploads_with_frames.fetch_sub(1, Relaxed) == 1
        {
            // Any frames that are still counted belonged to rejected or cancelled requests, and
            // have been discarded.
            seat.waiting_frames.store(0, Relaxed);
        }
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        self.note_empty();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::budget::Budget;

    #[test]
    fn frames_of_refused_uploads_are_forgotten_while_a_quiet_stream_stays_open() {
        let seat = Budget::new(None).seat();
        let mut stream = Upload::new(seat.take());
        seat.waiting_frames.store(10, Relaxed);
        stream.note_frame(1);
        drop(Upload::new(seat.take()));
        assert_eq!(seat.waiting_frames.load(Relaxed), 9);

        stream.note_empty();
        seat.waiting_frames.store(10, Relaxed);
        drop(Upload::new(seat.take()));
        assert_eq!(seat.waiting_frames.load(Relaxed), 0);
    }
}
