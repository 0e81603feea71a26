//! Lets Kubernetes itself judge Kontiki: its API server by [`sequences`] of requests and by a table of
//! [`rights`], and its own tests by [`e2e`] and [`gateway`]. What they have found is [`kept`].

pub mod e2e;
pub mod gateway;
pub mod kept;
pub mod rights;
pub mod sequences;
pub mod server;
mod suite;

use std::io::Write;

/// Prints a line of a report.
pub fn say(line: &str) {
    // A reader that has gone does not need the rest.
    let _ = writeln!(std::io::stdout(), "{line}");
}
