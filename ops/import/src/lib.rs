//! `kontiki import`: moves a cluster of kubeadm or k3s to Kontiki, and back.
//!
//! ```text
//! other control nodes   pause ----.                 .-- node --.          back -- resume
//! first server                    import -----------+-- node --+-- finish, or back (last)
//! workers                                           '-- node --'          back
//! ```
//!
//! Three rules hold at every step, and so also after a kill or a power cut:
//!
//! - At most one of the two clusters takes writes and runs controllers.
//! - Nothing of the [`old`] cluster is deleted or rewritten. It is stopped, or set aside.
//! - A host's [`journal`] names a change before it is made, and each step finds its work on the
//!   host. So a command can be run again, and [`back`] can undo it.
//!
//! What is taken from the old cluster is decided by `kontiki_import_plan`. The [`server`] has the
//! parts that run in servers.

mod back;
mod changes;
pub mod command;
mod connection;
mod finish;
mod first_server;
mod host;
mod images;
mod journal;
mod node;
mod old;
mod pause;
mod pods;
mod preparation;
mod readiness;
mod record;
mod rehearsal;
pub mod server;
mod settings;
mod shut_out;
mod steps;
mod store;
mod systemd;
