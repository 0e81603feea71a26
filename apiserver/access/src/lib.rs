//! Authentication, authorization, audit logging and flow control of API requests. Decisions are
//! pure functions; I/O is limited to the audit log and the keys of an OpenID Connect issuer.
//!
//! ```text
//! request_info  verb, resource, namespace and name of a request
//! upgrade       whether a request asks to switch protocols
//! serving       TLS of the API's port
//! authn         authentication: certificates, tokens, OpenID Connect
//! authz         authorization: RBAC and the node authorizer
//! audit         the audit log and its policy
//! flowcontrol   API priority and fairness
//! ```

pub mod audit;
pub mod authn;
pub mod authz;
pub mod flowcontrol;
mod gateway_cache;
mod object_reader;
pub mod request_info;
pub mod serving;
pub mod upgrade;

pub use gateway_cache::GatewayCache;
pub use object_reader::ObjectReader;
