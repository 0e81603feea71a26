//! Threads for blocking work, and Raft's async runtime. Simulations replace both.

mod for_openraft;
mod worker;

use std::{io, sync::LazyLock};

use futures::{StreamExt, stream::BoxStream};
use tokio::{
    runtime::{Builder, Handle, Runtime, RuntimeFlavor, RuntimeMetrics},
    sync::{mpsc, oneshot},
    task::JoinError,
};
use tokio_stream::wrappers::ReceiverStream;

pub(crate) use self::{for_openraft::RaftRuntime, worker::Worker};

/// The scheduling priority that Raft's threads ask for, so that they run before the API server's.
const RAFT_NICE: i32 = -10;
/// The number of threads that prefetch keys. They use the CPU time in which Raft's threads wait.
pub(crate) const PREFETCH_THREADS: usize = 4;
const PREFETCH_NICE: i32 = 0;

/// The runtime of the store's callers, if Raft has one of its own.
pub(crate) struct CallerRuntime(Option<RuntimeMetrics>);

impl CallerRuntime {
    pub(crate) fn new(runtime: Option<Handle>) -> CallerRuntime {
        CallerRuntime(runtime.map(|runtime| runtime.metrics()))
    }

    /// Whether none of its threads is idle.
    pub(crate) fn is_saturated(&self) -> bool {
        self.0.as_ref().is_some_and(|metrics| {
            // The count is odd while a thread is parked.
            let is_busy = |thread| metrics.worker_park_unpark_count(thread).is_multiple_of(2);
            (0..metrics.num_workers()).all(is_busy)
        })
    }
}

/// Runs blocking work on a thread for that purpose.
pub(crate) async fn blocking<T, F>(work: F) -> Result<T, JoinError>
where
    T: Send + 'static,
    F: FnOnce() -> T + Send + 'static,
{
    #[cfg(test)]
    if crate::sim::is_running() {
        return Ok(work());
    }
    tokio::task::spawn_blocking(work).await
}

/// Runs `read` on the prefetch thread pool, whose threads exist only while they are in use.
pub(crate) fn spawn_prefetch<T, F>(read: F) -> oneshot::Receiver<T>
where
    T: Send + 'static,
    F: FnOnce() -> T + Send + 'static,
{
    static THREADS: LazyLock<Runtime> = LazyLock::new(|| {
        Builder::new_current_thread()
            .max_blocking_threads(PREFETCH_THREADS)
            .thread_name("raft-prefetch")
            .on_thread_start(|| set_thread_priority(PREFETCH_NICE))
            .build()
            .expect("a runtime without I/O needs nothing of the system")
    });
    let (sender, receiver) = oneshot::channel();
    let read = move || drop(sender.send(read()));
    #[cfg(test)]
    if crate::sim::is_running() {
        read();
        return receiver;
    }
    THREADS.spawn_blocking(read);
    receiver
}

/// Runs long work on this thread, while another thread takes over its async tasks, which include
/// heartbeats.
pub(crate) fn block_in_place<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        // Simulations and some tests have one thread only.
        _ => work(),
    }
}

/// A stream of what `produce` pushes from a blocking thread, at most `ahead` items before they are
/// read. A push fails once the stream is dropped.
pub(crate) fn blocking_stream<T, F>(ahead: usize, produce: F) -> BoxStream<'static, T>
where
    T: Send + 'static,
    F: FnOnce(&dyn Fn(T) -> io::Result<()>) + Send + 'static,
{
    #[cfg(test)]
    if crate::sim::is_running() {
        let items = parking_lot::Mutex::new(Vec::new());
        produce(&|item| {
            items.lock().push(item);
            Ok(())
        });
        return futures::stream::iter(items.into_inner()).boxed();
    }
    let (sender, receiver) = mpsc::channel(ahead);
    tokio::task::spawn_blocking(move || {
        produce(&|item| {
            sender.blocking_send(item).map_err(|_| io::Error::other("the receiver is gone"))
        });
    });
    ReceiverStream::new(receiver).boxed()
}

/// Raises the scheduling priority of this thread. Without the privilege it stays as it is.
pub(crate) fn raise_thread_priority() {
    set_thread_priority(RAFT_NICE);
}

fn set_thread_priority(nice: i32) {
    let thread = rustix::thread::gettid();
    if let Err(error) = rustix::process::setpriority_process(Some(thread), nice) {
        tracing::debug!("cannot set the priority of Raft's threads: {error}");
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Barrier};

    use super::*;

    #[test]
    fn runtime_is_saturated_only_while_all_threads_work() {
        let runtime = Builder::new_multi_thread().worker_threads(2).build().unwrap();
        let callers = CallerRuntime::new(Some(runtime.handle().clone()));
        let until = |saturated| {
            while callers.is_saturated() != saturated {
                std::thread::yield_now();
            }
        };
        let released = Arc::new(Barrier::new(3));
        for is_last in [false, true] {
            until(false);
            let (started, released) = (Arc::new(Barrier::new(2)), released.clone());
            let starting = started.clone();
            runtime.spawn(async move { [starting.wait(), released.wait()] });
            started.wait();
            until(is_last);
        }
        released.wait();
        until(false);
        assert!(!CallerRuntime::new(None).is_saturated());
    }
}
