//! Shared infrastructure of all crates.
//!
//! `base` knows neither Kubernetes nor Raft. It has supervised tasks ([`tasks`]), logs and metrics
//! ([`telemetry`]), TLS and certificates ([`tls`], [`pki`]), ports ([`listen`]), the HTTPS server
//! ([`https`]), copying between two connections ([`splice`]), tunnels from agents to API servers
//! ([`tunnel`]), the limit of open files ([`open_files`]) and fencing tokens for writes of a leader
//! ([`fence`]).

pub mod backoff;
pub mod fence;
pub mod https;
pub mod listen;
pub mod open_files;
pub mod pki;
pub mod splice;
pub mod tasks;
pub mod telemetry;
pub mod tls;
pub mod tunnel;

pub use fence::Fence;
pub use tokio_util::sync::CancellationToken;
