//! A server's or agent's part in `kontiki upgrade`.
//!
//! The command sends [`orders`] through the API ([`wire`]); they choose among the host's own
//! [`binaries`], and never name one.
//!
//! ```text
//! order     installed path   the process runs
//!           new              old                the package manager has been there
//! stage     old              old                the new binary waits at PATH.next
//! restart   old              new, on trial      exec, with the same process id
//! commit    new              new                the old binary stays at PATH.previous
//! ```
//!
//! Until the commit every start of the service, after a crash or a power cut, runs the old binary. So
//! nothing depends on the new one, or on the command. The [`watchdog`] ends a new binary that does
//! not become ready, and starts the service where no service manager does.

mod binaries;
pub mod command;
pub mod node;
pub mod node_format;
mod orders;
mod process;
mod record;
pub mod server;
pub mod signals;
pub mod trial;
mod watchdog;
mod wire;

pub use binaries::remove_kept_binaries;
pub use process::Process;
