//! Applies the manifests in a folder of each server.
//!
//! ```text
//! folder ─> documents ─> claims ─> ledger <─ claims of the other servers
//!               │                    │
//!               └─────> plan <───────┴─> status: a ConfigMap for each file
//!                        └─> requests: apply, delete
//! ```
//!
//! No leader is involved. A server first claims the objects of its files in the ledger, with a digest
//! of each, and then applies those that no other claim contradicts. So two servers never write
//! different versions of an object at the same time, and the text of a file stays on its server.
//!
//! The ledger is a key of the store, which the API cannot write. The ConfigMaps only show it.

mod backend;
mod document;
mod folder;
mod id;
mod ledger;
mod plan;
mod requests;
mod service;
mod status;
#[cfg(test)]
mod tests;

pub use backend::Backend;
pub use service::{Options, run};
