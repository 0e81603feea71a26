//! Code that all commands share: the [`session`] with a cluster, [`output`], and the formats of
//! durations and errors.

pub mod duration;
mod failure;
pub mod node_certificate;
pub mod object;
pub mod output;
pub mod render;
pub mod session;

use anyhow::{Context, Result};

pub use self::{duration::parse as parse_duration, failure::error_line};

/// Runs a client command on a single thread. Ctrl-C kills the process.
pub fn block_on<T>(verb: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("cannot start the runtime")?
        .block_on(verb)
}
