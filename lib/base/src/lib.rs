//! The mechanisms that all crates share. `base` knows neither Kubernetes nor Raft.
//!
//! ```text
//! tasks, backoff       supervised tasks; retries with jitter
//! errors, telemetry    errors as text; logs and metrics
//! fs, open_files       atomic writes; the limit of open files
//! reload, ttl_cache    values from files that change; a bounded cache
//! throttle             doing or logging something at most once in an interval
//! async_fd             waiting for file descriptors
//! programs             where the programs of a node are
//! digest, pki, tls     SHA-256, certificates, TLS
//! listen, https        ports; the HTTPS server
//! query                query strings
//! http1, https_proxy   one request on a connection of its own; connections that leave the cluster
//! splice, linger       copying between connections; closing one without a reset
//! fence                fencing tokens for the writes of a leader
//! ```

pub mod async_fd;
pub mod backoff;
pub mod digest;
pub mod errors;
pub mod fence;
pub mod fs;
pub mod http1;
pub mod https;
pub mod https_proxy;
pub mod linger;
pub mod listen;
pub mod open_files;
pub mod pki;
pub mod programs;
pub mod query;
pub mod reload;
pub mod splice;
pub mod tasks;
pub mod telemetry;
pub mod throttle;
pub mod tls;
pub mod ttl_cache;

pub use fence::Fence;
pub use tokio_util::sync::CancellationToken;
