//! The failures of operations on a copy.

use std::io;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot {action}")]
    Io { action: String, source: io::Error },
    #[error("DRBD refuses {command} with code {code}; `dmesg` may say why")]
    Refused { command: String, code: i32 },
    #[error("a mount or a process on this node keeps its device open; end that")]
    HeldOpen,
    #[error("{command} failed: {message}")]
    Program { command: String, message: String },
    #[error("{0}")]
    Unsupported(String),
}

/// Returns a function that wraps an I/O error. `action` follows "cannot" in the message.
pub(crate) fn cannot<E: Into<io::Error>>(action: impl Into<String>) -> impl FnOnce(E) -> Error {
    move |source| Error::Io { action: action.into(), source: source.into() }
}
