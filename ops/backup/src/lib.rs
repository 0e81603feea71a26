//! Backups of the cluster's state and volumes. The leading [`server`] takes them on a schedule and
//! when the [`backup`] command asks. [`snapshot`] saves and restores the state, [`restore`]
//! restores namespaces and volumes, and [`recover`] rebuilds a cluster from a surviving server.
//! [`state`] opens a whole backup for other commands.

pub mod backup;
mod encrypted_keys;
mod encrypted_state;
mod protection;
pub mod recover;
pub mod restore;
mod runs;
pub mod server;
pub mod snapshot;
pub mod state;

pub use self::encrypted_keys::PassphraseArguments;
