//! Translates Ingresses, with the annotations of ingress-nginx, into the model of `kontiki_routing`.
//!
//! ```text
//! node         hosts, site            what it serves, host by host
//! API server   secrets, config_maps   what nodes may read
//! controller   problems, conflicts    Events
//! ```
//!
//! Gateway API routes take only the annotations that restrict access: see [`guards`].
//! Restrictions for other controllers close a route: see [`foreign`].
//!
//! Some annotations act on all Ingresses of a host. In ingress-nginx they cross namespaces; here
//! they never do.

mod access;
mod backends;
mod canary;
mod catalog;
mod class;
mod client_certificates;
mod defaults;
mod filters;
pub mod foreign;
pub mod guards;
mod names;
mod overlaps;
mod paths;
mod pcre;
mod places;
mod problems;
mod profile;
mod reader;
mod references;
mod settings;
mod site;
mod snippet;
#[cfg(test)]
mod tests;
mod tls;
mod values;

pub use backends::Sources;
pub use catalog::working_names;
pub use class::{Binding, binding};
pub use defaults::is_default;
pub use names::hosts;
pub use overlaps::ambiguous_paths;
pub use places::{Place, hidden_paths, places};
pub use problems::{
    all_conflicts, backend_problems, conflicts, is_outranked, may_conflict, may_conflict_by_rules,
    problems,
};
pub use reader::Problem;
pub use references::{config_maps, default_backend, secrets};
pub use site::{Site, site};
pub use values::ranges;
