//! The data of local volumes. The [`Leader`] takes snapshots, fills new volumes and moves volumes,
//! in sessions with the kubelets of their [`nodes`].

pub mod command;
mod context;
mod fill;
mod moves;
pub mod nodes;
pub mod objects;
pub mod progress;
mod snapshots;

pub use self::{
    context::{Backups, Context, Leader},
    nodes::Nodes,
};
