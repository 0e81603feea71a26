//! Webhooks that the operator of a server configures in files: those for tokens, authorization, images
//! and audit events. Webhooks that API objects configure are in the API server itself.

mod cache;
mod client;
pub mod mock;
pub mod reload;
mod warning;

pub use cache::TtlCache;
pub use client::{Error, Options, Webhook};
pub use warning::RareWarning;
