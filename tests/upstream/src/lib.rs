//! Compares Kontiki with Kubernetes. [`sequences`] of requests and a table of [`rights`] run
//! against both API servers, and [`e2e`] and [`gateway`] run upstream's own tests. [`kept`] has
//! regression cases for the differences found. [`moving`] moves upstream's clusters to Kontiki and
//! back.

pub mod e2e;
pub mod gateway;
pub mod kept;
pub mod moving;
pub mod rights;
pub mod sequences;
pub mod server;
mod suite;

use std::io::Write;

/// Prints a line of a report.
pub fn say(line: &str) {
    // Errors are ignored, because the reader may have closed the pipe.
    let _ = writeln!(std::io::stdout(), "{line}");
}
