//! The file of `--admission-control-config-file`, and the decisions of the admission plugins that it
//! configures. The API server has the chain of plugins, and looks up the objects that they need.

mod configuration;
pub mod event_rate_limit;
pub mod image_policy;
pub mod limited_resources;
pub mod node_selectors;
pub mod pod_security;
pub mod tolerations;
pub mod webhook_users;

pub use configuration::Configuration;
