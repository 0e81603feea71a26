//! The `kontiki` binary: starts servers and agents, and has the operator's commands.
//!
//! This crate puts the others together: it has configuration, certificates, joining, start and
//! shutdown ([`server`], [`agent`]), and one file for each command ([`commands`]).

mod agent;
mod commands;
mod metrics_ports;
mod server;

use std::process::ExitCode;

/// RocksDB uses it, too. Many threads allocate at once, and memory of a burst is returned to the
/// system.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    // If that fails, listeners accept fewer connections.
    let _ = kontiki_base::open_files::raise();
    commands::run()
}
