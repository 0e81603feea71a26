//! What an import takes from a cluster, and all of `kontiki import --check`.
//!
//! ```text
//! read       lists every stored object of the source, with GET requests alone
//! plan       decides what is taken, changed and left out, and what the cluster's settings are
//! settings   translates the flags of one control node or one kubelet
//! findings   what blocks an import, what the user has to accept, and what will differ
//! check      finds the flags from outside, and prints the findings
//! ```
//!
//! A setting that is not known here may be a guard, so the user has to accept its loss by name.

mod check;
mod findings;
mod flags;
mod plan;
mod read;
mod report;
mod settings;
mod snapshot;
mod source;
#[cfg(test)]
mod tests;

pub use check::check;
pub use findings::{Finding, LeftOut, Severity, accept, require_accepted};
pub use flags::Flags;
pub use plan::{Choices, Plan, plan};
pub use read::read;
pub use report::render;
pub use settings::{Settings, node_settings, server_settings};
pub use snapshot::{Imported, Snapshot};
pub use source::{ControlPlane, Distribution, Kubelet};
