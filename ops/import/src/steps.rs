//! The progress of a command, and its waits.

use std::{
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use anyhow::{Context, Result};
use kontiki_command::output::Output;
use rustix::process::{Signal, getpid, kill_process};
use tokio::time::{Instant, sleep};

/// Neither the old programs nor systemd announce what the commands wait for.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Reports a finished step. Tests of debug builds kill the command here, after each step in turn.
pub(crate) fn done(what: &str) {
    static FINISHED: AtomicUsize = AtomicUsize::new(0);
    Output.note(what);
    let number = FINISHED.fetch_add(1, Ordering::Relaxed) + 1;
    let is_chosen = || std::env::var("KONTIKI_IMPORT_KILL_AT") == Ok(number.to_string());
    if cfg!(debug_assertions) && is_chosen() {
        let _ = kill_process(getpid(), Signal::KILL);
    }
}

/// Repeats an attempt until it succeeds. After `limit`, its last error is the cause of `failure`.
pub(crate) async fn until<T, F: Future<Output = Result<T>>>(
    limit: Duration,
    failure: &str,
    mut attempt: impl FnMut() -> F,
) -> Result<T> {
    let deadline = Instant::now() + limit;
    loop {
        match attempt().await {
            Err(_) if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
            outcome => return outcome.with_context(|| failure.to_owned()),
        }
    }
}

/// Returns a function that shows how many objects were handled, at most once a second.
pub(crate) fn counter(verb: &'static str) -> impl FnMut(usize) {
    let mut shown = Instant::now();
    move |count| {
        if shown.elapsed() >= Duration::from_secs(1) {
            Output.note(&format!("  {verb} {count} objects"));
            shown = Instant::now();
        }
    }
}
