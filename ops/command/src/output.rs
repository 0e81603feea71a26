//! Output of commands: data on stdout, everything else on stderr.
//!
//! If stdout is closed (`kontiki get pods | head -1`), the command ends without an error.

use std::io::{ErrorKind, Write};

/// The output of a command.
#[derive(Clone, Copy, Debug, Default)]
pub struct Output;

/// The reader of stdout has exited.
#[derive(Debug, thiserror::Error)]
#[error("stdout is closed")]
pub struct Closed;

impl Output {
    /// Writes data as it is.
    pub fn data(self, text: &str) -> anyhow::Result<()> {
        let mut stdout = std::io::stdout().lock();
        match stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush()) {
            Ok(()) => Ok(()),
            Err(error) if error.kind() == ErrorKind::BrokenPipe => Err(Closed.into()),
            Err(error) => Err(anyhow::Error::new(error).context("cannot write to stdout")),
        }
    }

    /// Writes one line of data.
    pub fn line(self, text: &str) -> anyhow::Result<()> {
        self.data(&format!("{text}\n"))
    }

    /// Writes a line to stderr. Errors are ignored.
    pub fn note(self, text: &str) {
        let _ = writeln!(std::io::stderr().lock(), "{text}");
    }
}
