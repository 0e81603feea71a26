//! Joining a cluster.
//!
//! The joining machine has a token with the hash of the cluster's CA. It sends the token only to a
//! server with an API server's certificate of that CA ([`pin`]). An agent gets its certificates
//! signed, and a server gets the cluster's private keys ([`wire`]). Both are saved in the data directory,
//! and the token is not needed again.

pub(crate) mod call;
pub mod holder;
pub(crate) mod pin;
pub mod state;
pub mod wire;
