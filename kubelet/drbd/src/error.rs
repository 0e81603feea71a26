//! The failures of operations on a copy.

use std::io;

/// The code by which DRBD refuses to demote a device that is open.
const HELD_OPEN: i32 = -12;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot {action}")]
    Io { action: String, source: io::Error },
    #[error("DRBD refuses {command} with code {code}; `dmesg` may say why")]
    Refused { command: String, code: i32 },
    #[error("{command} failed: {message}")]
    Program { command: String, message: String },
    #[error("{0}")]
    Unsupported(String),
}

impl Error {
    /// Returns whether a mount or a process still uses the device.
    pub fn is_held_open(&self) -> bool {
        matches!(self, Error::Refused { code: HELD_OPEN, .. })
    }
}

/// Returns a function that wraps an I/O error. `action` follows "cannot" in the message.
pub(crate) fn cannot<E: Into<io::Error>>(action: impl Into<String>) -> impl FnOnce(E) -> Error {
    move |source| Error::Io { action: action.into(), source: source.into() }
}
