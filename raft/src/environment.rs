//! The disks, the network and the runtime of a member. Simulations provide their own.

use std::{io, path::Path, sync::Arc};

use futures::future::BoxFuture;
use kontiki_base::tasks::Tasks;
use tokio::runtime::{Builder, Runtime};

use crate::{
    error::Error,
    log::LogStore,
    memory,
    options::Options,
    peer::{self, Service, Transport},
    runtime::raise_thread_priority,
    state::StateDb,
};

/// Threads of Raft's own runtime at most: load on the API server's runtime never delays a heartbeat.
/// On fewer than four cores there is one: more would only pass tasks to each other, and long work
/// leaves its thread (see [`block_in_place`](crate::runtime::block_in_place)).
const RAFT_THREADS_MAX: usize = 4;

/// What a member runs on.
pub(crate) trait Environment: Send + Sync {
    /// The runtime of Raft; `None` shares the caller's.
    fn runtime(&self) -> io::Result<Option<Runtime>>;

    fn adapt(&self, _config: &mut openraft::Config) {}

    /// Opens or creates the log of the member in `directory`.
    fn open_log(&self, directory: &Path) -> io::Result<LogStore>;

    /// Opens or creates the state of the member in `directory`.
    fn open_state(&self, directory: &Path) -> io::Result<StateDb>;

    /// The connections to other members.
    fn transport(&self, options: &Options) -> Result<Arc<dyn Transport>, Error>;

    /// Serves other members until the tasks stop.
    fn serve<'a>(
        &'a self,
        service: Service,
        options: &'a Options,
        tasks: &'a Tasks,
    ) -> BoxFuture<'a, Result<(), Error>>;
}

/// A real machine.
pub(crate) struct Host;

impl Environment for Host {
    fn runtime(&self) -> io::Result<Option<Runtime>> {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let runtime = Builder::new_multi_thread()
            .worker_threads((cores / 2).clamp(1, memory::size(RAFT_THREADS_MAX, 1)))
            .max_blocking_threads(8)
            .thread_name("raft")
            .on_thread_start(raise_thread_priority)
            .enable_all()
            .build();
        runtime.map(Some)
    }

    fn open_log(&self, directory: &Path) -> io::Result<LogStore> {
        LogStore::open(&directory.join("log"))
    }

    fn open_state(&self, directory: &Path) -> io::Result<StateDb> {
        StateDb::open_current(&directory.join("state"))
    }

    fn transport(&self, options: &Options) -> Result<Arc<dyn Transport>, Error> {
        peer::grpc(options)
    }

    fn serve<'a>(
        &'a self,
        service: Service,
        options: &'a Options,
        tasks: &'a Tasks,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(peer::listen(service, options, tasks))
    }
}
