//! The log of all events in a simulation: equal seeds give equal bytes.

use std::{
    fmt::{Arguments, Write as _},
    sync::Arc,
};

use kontiki_base::digest::sha256;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Shared by all parts of a simulation.
#[derive(Clone)]
pub(super) struct Trace(Arc<Mutex<Log>>);

struct Log {
    start: Instant,
    text: String,
}

impl Trace {
    /// Starts with the simulated clock.
    pub(super) fn new() -> Trace {
        Trace(Arc::new(Mutex::new(Log { start: Instant::now(), text: String::new() })))
    }

    /// Time since the beginning.
    pub(super) fn now(&self) -> std::time::Duration {
        self.0.lock().start.elapsed()
    }

    pub(super) fn line(&self, event: Arguments<'_>) {
        let mut log = self.0.lock();
        let micros = log.start.elapsed().as_micros();
        writeln!(log.text, "{micros} {event}").expect("writing to memory succeeds");
    }

    pub(super) fn text(&self) -> String {
        self.0.lock().text.clone()
    }

    pub(super) fn fingerprint(&self) -> String {
        let digest = sha256(self.0.lock().text.as_bytes());
        hex::encode(&digest[..8])
    }
}
