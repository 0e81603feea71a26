//! Backups of the cluster's state. The leading [`server`] takes them by a schedule, [`snapshot`] saves
//! and restores one, and [`recover`] continues from the last server that is left.

mod encrypted_keys;
mod protection;
pub mod recover;
pub mod server;
pub mod snapshot;
