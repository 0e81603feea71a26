//! Manages the data of local volumes. The [`Leader`] takes volume snapshots, fills new volumes and
//! moves volumes, in sessions with the kubelets of their [`nodes`].

pub mod adoption;
mod claims;
pub mod command;
mod context;
#[cfg(test)]
mod fake;
mod fill;
mod moves;
pub mod nodes;
pub mod objects;
pub mod progress;
mod snapshots;
pub mod workers;
mod writes;

use std::sync::Arc;

use kontiki_base::tasks::{TaskKind, Tasks};

pub use self::{
    context::{Backups, Context, Leader},
    nodes::Nodes,
};

/// Takes volume snapshots, fills volumes and moves them whenever this server leads.
pub fn start(leader: &Leader, backups: Option<Arc<dyn Backups>>, tasks: &Tasks) {
    let leader = leader.clone();
    let work = move |cx: Context| {
        let snapshots = Box::pin(snapshots::run(cx.clone()));
        let fill = Box::pin(fill::run(cx.clone(), backups.clone()));
        async move {
            tokio::join!(snapshots, fill, moves::run(cx));
        }
    };
    tasks.spawn_infallible(TaskKind::vital("volume data"), async move {
        leader.run("volume data", work).await
    });
}
