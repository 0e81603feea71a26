//! A server founds or joins a cluster, becomes a member of its store, and lets other hosts join.

pub mod bootstrap;
pub mod certificates;
mod client_certificate;
pub mod fixed;
mod health;
pub mod membership;
mod node_names;
pub mod operations;
pub mod rejoin;
pub mod rotation;
pub mod store_only;
pub mod tokens;
pub mod witness;
