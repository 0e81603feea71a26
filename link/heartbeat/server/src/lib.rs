//! Tracks on servers whether the nodes' machines are alive, without writing to the store.
//!
//! ```text
//! agents -- heartbeats --> every server and witness -- reports --> leader -- verdicts --> controllers
//! ```
//!
//! The decisions are in `kontiki_heartbeat`; this crate connects them to tunnels and to the store.

mod fencing;
mod metrics;
mod observation;
mod verdicts;

use std::{collections::BTreeSet, future::ready, sync::Arc};

use kontiki_base::tasks::{TaskKind, Tasks};
use kontiki_heartbeat::{ImpairedNodes, MissingNodes, wire::CHANNEL};
use kontiki_raft::Store;
use kontiki_tunnel::server::{Agents, beside_tunnels};
use tokio::sync::watch;

pub use self::fencing::examiner;
use self::observation::Observation;

/// The liveness tracking of one server or witness. It runs until its tasks are stopped, even if
/// this value is dropped.
#[derive(Clone)]
pub struct Liveness {
    observation: Arc<Observation>,
    verdicts: watch::Sender<MissingNodes>,
    impaired: watch::Sender<ImpairedNodes>,
}

impl Liveness {
    /// Starts answering the heartbeats of `agents` and the leader's queries. While this member
    /// leads, it also decides which nodes are missing.
    pub fn start(store: &Store, agents: &Agents, tasks: &Tasks) -> Liveness {
        let observation = Arc::new(Observation::new(store.clone()));
        let serving = observation.clone();
        let reporting = observation.clone();
        agents.serve(CHANNEL, move |channel| serving.clone().serve(channel));
        store.answer(verdicts::TOPIC, move |_, question| ready(reporting.report(&question)));
        // The probes also notice when heartbeats are read late, so they need the same thread.
        spawn(&beside_tunnels(tasks), "probes of machines", observation.clone().probe());
        spawn(tasks, "progress of requests", observation.progress.clone().mark_periodically());
        let verdicts = watch::Sender::new(MissingNodes::default());
        let impaired = watch::Sender::new(ImpairedNodes::default());
        verdicts::start(store, observation.clone(), verdicts.clone(), impaired.clone(), tasks);
        Liveness { observation, verdicts, impaired }
    }

    /// Reads the names of all Nodes now and after `changes`, so that a node that has never sent a
    /// heartbeat becomes overdue too.
    pub fn follow_nodes(
        &self,
        list: impl Fn() -> BTreeSet<String> + Send + 'static,
        changes: watch::Receiver<u64>,
        tasks: &Tasks,
    ) {
        spawn(tasks, "names of nodes", self.observation.clone().follow_nodes(list, changes));
    }

    /// Tells agents whether this server runs the node lifecycle controller. Kubernetes' controller
    /// knows no heartbeats, so it needs frequent renewals of Leases. Only the first call counts.
    pub fn set_judges_nodes(&self, judges_nodes: bool) {
        self.observation.judges_nodes.get_or_init(|| judges_nodes);
    }

    /// Returns the missing nodes. The map is empty unless this server leads.
    pub fn verdicts(&self) -> watch::Receiver<MissingNodes> {
        self.verdicts.subscribe()
    }

    /// Returns the nodes that do not do all their work. The map is empty unless this server leads.
    pub fn impaired(&self) -> watch::Receiver<ImpairedNodes> {
        self.impaired.subscribe()
    }
}

/// Spawns a task whose failure stops the process. If a liveness task ended unnoticed, a node could
/// be reported as missing forever.
fn spawn(tasks: &Tasks, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
    tasks.spawn_loop(TaskKind::vital(name), task);
}
