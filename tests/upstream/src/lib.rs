//! Lets Kubernetes itself judge Kontiki: its API server by [`sequences`] of requests and by a table of
//! [`rights`], and its own tests by [`e2e`]. What they have found is [`kept`].

pub mod e2e;
pub mod kept;
pub mod rights;
pub mod sequences;
pub mod server;

use std::io::Write;

/// Prints a line of a report.
pub fn say(line: &str) {
    // A reader that has gone does not need the rest.
    let _ = writeln!(std::io::stdout(), "{line}");
}
