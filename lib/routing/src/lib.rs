//! The routing model of the built-in proxy, shared by Ingress and Gateway API.
//!
//! Ingresses and the routes of Gateway API are both translated into [`Route`]s, and one [`Table`]
//! finds the rule of a request. The model is pure: it names Services, Secrets and ConfigMaps by key.

pub mod access;
pub mod action;
mod backend;
pub mod backend_tls;
pub mod challenges;
mod hosts;
pub mod listener;
pub mod locations;
mod matches;
mod pattern;
mod request;
mod route;
mod scope;
mod table;
mod template;

pub use backend::{BackendKey, Protocol};
pub use hosts::{Host, HostMap, normal_host};
pub use kontiki_client::ObjectKey;
pub use matches::{Match, Path, Text};
pub use pattern::{InvalidPattern, Pattern};
pub use request::{Request, Unroutable, is_valid_path, normal_bytes, normal_path};
pub use route::{GatewayListener, Kind, ListenerId, Route, Rule, Source};
pub use scope::Scope;
pub use table::{Found, Inserted, Reach, Table};
