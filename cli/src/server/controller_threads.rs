//! The threads of the controllers, on which their requests to the API run too.
//!
//! A leader that is short of CPU always has a controller that wants to work. On the threads of
//! requests, each step of a node's request would wait behind them. Here the kernel shares the CPU
//! out, so the controllers fall behind instead, and merge the changes that pile up.

use std::sync::{Arc, LazyLock};

use kontiki_base::tasks::{TaskKind, Tasks};
use kontiki_host::systemd_watchdog;
use tokio::runtime::{Builder, Runtime};

const THREADS_MAX: usize = 4;
/// A busy thread looks at timers only after this many tasks. A plan can take milliseconds, so with
/// Tokio's 61 the pods of a lost node would be replaced late.
const TASKS_BETWEEN_TIMERS: u32 = 5;

static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let mut builder = Builder::new_multi_thread();
    builder.worker_threads((cores / 2).clamp(1, THREADS_MAX));
    builder.thread_name("controllers").event_interval(TASKS_BETWEEN_TIMERS).enable_all();
    let runtime = builder.build().expect("a starting server can make a thread");
    systemd_watchdog::observe(runtime.handle());
    runtime
});

/// Returns a child of `tasks` that runs on the threads of the controllers, and is awaited with it.
pub(super) fn child_of(tasks: &Tasks) -> Tasks {
    let child = tasks.child_on(Arc::new(RUNTIME.handle().clone()));
    let awaited = child.clone();
    tasks.spawn_infallible(TaskKind::logged("end of the controllers"), async move {
        awaited.shutdown().cancelled().await;
        awaited.stop().await;
    });
    child
}
