//! Output of commands: data on stdout, everything else on stderr.
//!
//! Any user of the cluster can put text into an Event or a name of an image, and a terminal obeys the
//! control characters in it. So all text is made [`printable`] here.
//!
//! If stdout is closed (`kontiki get pods | head -1`), the command ends without an error.

use std::io::{ErrorKind, Write};

use crate::render::printable;

/// The output of a command.
#[derive(Clone, Copy, Debug, Default)]
pub struct Output;

/// The reader of stdout has exited.
#[derive(Debug, thiserror::Error)]
#[error("stdout is closed")]
pub struct Closed;

impl Output {
    /// Writes bytes as they are, for logs and raw responses.
    pub fn raw(self, bytes: &[u8]) -> anyhow::Result<()> {
        let mut stdout = std::io::stdout().lock();
        match stdout.write_all(bytes).and_then(|()| stdout.flush()) {
            Ok(()) => Ok(()),
            Err(error) if error.kind() == ErrorKind::BrokenPipe => Err(Closed.into()),
            Err(error) => Err(anyhow::Error::new(error).context("cannot write to stdout")),
        }
    }

    /// Writes text.
    pub fn data(self, text: &str) -> anyhow::Result<()> {
        self.raw(printable(text).as_bytes())
    }

    /// Writes one line of text.
    pub fn line(self, text: &str) -> anyhow::Result<()> {
        self.data(&format!("{text}\n"))
    }

    /// Writes a line to stderr. Errors are ignored.
    pub fn note(self, text: &str) {
        let _ = writeln!(std::io::stderr().lock(), "{}", printable(text));
    }
}
