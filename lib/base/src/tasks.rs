//! Supervised tasks: every task has a name, an owner and a consequence of failure.
//!
//! A [`Tasks`] group is a tree node: cancelling it cancels its children. A panic is contained at
//! its task. Every failure is logged and counted with the task's name, and [`OnError`] says what
//! else follows. A loop that has to outlive its failures uses [`Tasks::spawn_permanent`].

#[cfg(debug_assertions)]
mod failpoints;
pub mod leadership;
mod permanent;
mod registry;

use std::{
    collections::BTreeMap,
    future::Future,
    panic::AssertUnwindSafe,
    sync::{Arc, LazyLock, OnceLock},
};

use futures::{FutureExt, future::BoxFuture};
use parking_lot::Mutex;
use prometheus::{IntCounterVec, register_int_counter_vec};
use tokio::{runtime::Handle, task::JoinHandle};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

pub use self::permanent::{LOOPS_CHECK, failed_loops, loops_check_failure};
use crate::errors::error_chain;

static FAILURES: LazyLock<IntCounterVec> = LazyLock::new(|| {
    let help = "Tasks that have panicked or failed, and permanent loops that have ended early.";
    register_int_counter_vec!("kontiki_task_failures_total", help, &["task"])
        .expect("the name is free")
});

/// What the failure of a task means for the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnError {
    /// Log it; other tasks go on.
    Log,
    /// Restarts the permanent loop that spawned the task. If there is no such loop, the process
    /// stops.
    RestartLoop,
    /// The process cannot work correctly without this task: stop all tasks.
    StopProcess,
}

/// A kind of task: its name and the consequence of its failure.
#[derive(Clone, Copy, Debug)]
pub struct TaskKind {
    /// Name in logs and metrics.
    pub name: &'static str,
    /// Consequence of an error or a panic.
    pub on_error: OnError,
}

impl TaskKind {
    /// One-off work, such as a connection or a request, whose failure is only logged and counted.
    pub const fn logged(name: &'static str) -> TaskKind {
        TaskKind { name, on_error: OnError::Log }
    }

    /// A part of a permanent loop, whose failure restarts the whole loop.
    pub const fn part(name: &'static str) -> TaskKind {
        TaskKind { name, on_error: OnError::RestartLoop }
    }

    /// A task whose failure stops the process.
    pub const fn vital(name: &'static str) -> TaskKind {
        TaskKind { name, on_error: OnError::StopProcess }
    }
}

/// The error of a task. It is logged in one line.
pub type TaskError = Box<dyn std::error::Error + Send + Sync>;

/// Runs tasks in place of the current runtime: on a thread of their own, or in a simulation.
pub trait Executor: Send + Sync {
    fn spawn(&self, task: BoxFuture<'static, ()>) -> JoinHandle<()>;
}

impl Executor for Handle {
    fn spawn(&self, task: BoxFuture<'static, ()>) -> JoinHandle<()> {
        Handle::spawn(self, task)
    }
}

/// A group of tasks that is cancelled and awaited together. Cheap to clone.
#[derive(Clone)]
pub struct Tasks {
    executor: Option<Arc<dyn Executor>>,
    tracker: TaskTracker,
    shutdown: CancellationToken,
    process: Arc<FailureScope>,
    /// The innermost attempt of a permanent loop, or else the process.
    attempt: Arc<FailureScope>,
    running: Running,
}

/// The tasks that one failure stops together.
struct FailureScope {
    shutdown: CancellationToken,
    failure: OnceLock<String>,
}

impl FailureScope {
    fn new(shutdown: CancellationToken) -> Arc<FailureScope> {
        Arc::new(FailureScope { shutdown, failure: OnceLock::new() })
    }

    fn fail(&self, task: &str, problem: &str) {
        let _ = self.failure.set(format!("{task}: {problem}"));
        self.shutdown.cancel();
    }
}

/// How many tasks of each name run.
type Running = Arc<Mutex<BTreeMap<&'static str, usize>>>;

/// Counts a task until it is dropped.
struct RunningTask {
    name: &'static str,
    running: Running,
}

impl RunningTask {
    fn new(name: &'static str, running: Running) -> RunningTask {
        *running.lock().entry(name).or_default() += 1;
        RunningTask { name, running }
    }
}

impl Drop for RunningTask {
    fn drop(&mut self) {
        let mut running = self.running.lock();
        match running.get_mut(self.name) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(running.remove(self.name)),
        }
    }
}

impl Default for Tasks {
    fn default() -> Tasks {
        Tasks::new()
    }
}

impl Tasks {
    /// A new tree of tasks.
    pub fn new() -> Tasks {
        let process = FailureScope::new(CancellationToken::new());
        Tasks {
            executor: None,
            tracker: TaskTracker::new(),
            shutdown: process.shutdown.clone(),
            attempt: process.clone(),
            process,
            running: Running::default(),
        }
    }

    /// A new tree of tasks that `executor` runs.
    pub fn on(executor: Arc<dyn Executor>) -> Tasks {
        Tasks { executor: Some(executor), ..Tasks::new() }
    }

    /// A group that stops with this one, and can be stopped and awaited on its own before.
    pub fn child(&self) -> Tasks {
        Tasks {
            executor: self.executor.clone(),
            tracker: TaskTracker::new(),
            shutdown: self.shutdown.child_token(),
            process: self.process.clone(),
            attempt: self.attempt.clone(),
            running: Running::default(),
        }
    }

    /// A [child](Tasks::child) whose tasks `executor` runs.
    pub fn child_on(&self, executor: Arc<dyn Executor>) -> Tasks {
        Tasks { executor: Some(executor), ..self.child() }
    }

    /// A [child](Tasks::child) whose tasks stay on the caller's runtime, whoever spawns them.
    pub fn child_on_this_runtime(&self) -> Tasks {
        self.child_on(Arc::new(Handle::current()))
    }

    /// The token that tells this group's tasks to stop.
    pub fn shutdown(&self) -> CancellationToken {
        self.shutdown.clone()
    }

    /// Whether this group's tasks were told to stop.
    pub fn is_stopping(&self) -> bool {
        self.shutdown.is_cancelled()
    }

    /// Spawns a task that can fail.
    pub fn spawn<F, E>(&self, kind: TaskKind, future: F) -> JoinHandle<()>
    where
        F: Future<Output = Result<(), E>> + Send + 'static,
        E: Into<TaskError> + Send + 'static,
    {
        let scope = match kind.on_error {
            OnError::Log => None,
            OnError::RestartLoop => Some(self.attempt.clone()),
            OnError::StopProcess => Some(self.process.clone()),
        };
        let counted = RunningTask::new(kind.name, self.running.clone());
        // Without the box, the task would store the future twice: once captured and once awaited.
        let future = Box::pin(future);
        #[cfg(debug_assertions)]
        let future = failpoints::arm(kind, future);
        let task = self.tracker.track_future(async move {
            let _counted = counted;
            let outcome = AssertUnwindSafe(future).catch_unwind().await;
            let problem = match outcome {
                Ok(Ok(())) => return,
                Ok(Err(error)) => error_chain(&*error.into()),
                Err(panic) => format!("panicked: {}", panic_message(&*panic)),
            };
            report_failure(kind.name, &problem);
            if let Some(scope) = scope {
                scope.fail(kind.name, &problem);
            }
        });
        match &self.executor {
            Some(executor) => executor.spawn(Box::pin(task)),
            None => Handle::current().spawn(task),
        }
    }

    /// Spawns a task that cannot fail, only panic.
    pub fn spawn_infallible<F>(&self, kind: TaskKind, future: F) -> JoinHandle<()>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.spawn(kind, future.map(|()| Ok::<(), TaskError>(())))
    }

    /// Spawns a loop that cannot be restarted on its own. The loop is dropped at the shutdown, and
    /// has failed if it returns before that.
    pub fn spawn_loop(&self, kind: TaskKind, work: impl Future<Output = ()> + Send + 'static) {
        let shutdown = self.shutdown();
        let work = work.boxed();
        self.spawn(kind, async move {
            shutdown.run_until_cancelled(work).await;
            if shutdown.is_cancelled() { Ok(()) } else { Err(permanent::ENDED_EARLY) }
        });
    }

    /// Reports a failure as if a [part](TaskKind::part) of this group had failed. Used for work
    /// that ran on another group's task.
    pub fn fail_part(&self, name: &'static str, problem: &str) {
        report_failure(name, problem);
        self.attempt.fail(name, problem);
    }

    /// Why the tree was stopped, if a vital task failed.
    pub fn failure(&self) -> Option<&str> {
        self.process.failure.get().map(String::as_str)
    }

    /// The names of the group's tasks that have not ended, without those of its children.
    pub fn running(&self) -> Vec<&'static str> {
        self.running.lock().keys().copied().collect()
    }

    /// Cancels the group and waits until all its tasks have ended.
    pub async fn stop(&self) {
        self.shutdown.cancel();
        self.tracker.close();
        self.tracker.wait().await;
    }
}

fn report_failure(task: &'static str, problem: &str) {
    tracing::error!(task, "task failed: {problem}");
    count_failure(task);
}

/// Counts a failure that the caller has caught and logged.
pub fn count_failure(task: &'static str) {
    FAILURES.with_label_values(&[task]).inc();
}

/// Calls a function when it is dropped, so that work cleans up after a cancellation or a panic too.
pub struct OnDrop<F: FnMut()>(pub F);

impl<F: FnMut()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        (self.0)();
    }
}

/// Runs `work` to its end, but for no longer than `grace` after `shutdown` is cancelled.
pub async fn run_with_grace<T>(
    shutdown: &CancellationToken,
    grace: std::time::Duration,
    work: impl Future<Output = T>,
) -> Option<T> {
    let expired = async {
        shutdown.cancelled().await;
        tokio::time::sleep(grace).await;
    };
    tokio::select! { biased;
        done = work => Some(done),
        () = expired => None,
    }
}

/// The message of a caught panic.
pub fn panic_message(panic: &(dyn std::any::Any + Send)) -> &str {
    if let Some(text) = panic.downcast_ref::<&str>() {
        text
    } else if let Some(text) = panic.downcast_ref::<String>() {
        text
    } else {
        "no message"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn panic_of_a_vital_task_stops_the_tree_with_its_name() {
        let tasks = Tasks::new();
        let child = tasks.child();
        child.spawn_infallible(TaskKind::vital("log writer"), async { panic!("disk gone") });
        tasks.shutdown().cancelled().await;
        assert_eq!(tasks.failure(), Some("log writer: panicked: disk gone"));
    }

    #[tokio::test]
    async fn failure_of_a_logged_task_does_not_stop_other_tasks() {
        let tasks = Tasks::new();
        let handle =
            tasks.spawn(TaskKind::logged("probe"), async { Err(std::io::Error::other("refused")) });
        handle.await.expect("the wrapper does not panic");
        assert!(!tasks.shutdown().is_cancelled());
        assert_eq!(tasks.failure(), None);
    }

    #[tokio::test]
    async fn stop_waits_for_the_tasks_to_end() {
        let tasks = Tasks::new();
        assert!(tasks.running().is_empty());
        let ended = Arc::new(OnceLock::new());
        let (token, mark) = (tasks.shutdown(), ended.clone());
        tasks.spawn_infallible(TaskKind::logged("waiter"), async move {
            token.cancelled().await;
            let _ = mark.set(());
        });
        assert_eq!(tasks.running(), ["waiter"]);
        tasks.stop().await;
        assert!(ended.get().is_some());
        assert!(tasks.running().is_empty());
    }
}
