//! The progress of work on a volume: the leader writes it to an annotation, and commands print it.

use std::{fmt, time::Duration};

use anyhow::{Result, bail};
use k8s_openapi::api::core::v1::PersistentVolume;
use kontiki_base::{CancellationToken, tasks::TaskKind};
use kontiki_client::{Client, ObjectKey, Patch};
use kontiki_command::output::Output;
use kontiki_json::json;
use kontiki_transfer::{
    Progress,
    state::{Activity, PROGRESS},
};
use tokio::{
    sync::watch,
    task::JoinHandle,
    time::{Instant, sleep},
};

use crate::{context::Context, objects};

const WRITE_INTERVAL: Duration = Duration::from_secs(2);
const READ_INTERVAL: Duration = Duration::from_millis(250);
/// The longest delay before the leader retries a failed attempt.
const NEXT_ATTEMPT_MAX: Duration = Duration::from_secs(45);
/// The maximum length of an error message. A limit is needed because errors also come from nodes.
const ERROR_CHARS_MAX: usize = 1000;

/// An error that will recur on every retry until an administrator acts.
#[derive(Debug)]
pub struct PermanentFailure(pub String);

impl fmt::Display for PermanentFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for PermanentFailure {}

pub struct Publisher {
    client: Client,
    key: ObjectKey,
    state: watch::Sender<State>,
    stop: CancellationToken,
    writer: JoinHandle<()>,
}

struct State {
    activity: Activity,
    /// The first report of the current pass over the data.
    first: Option<(Instant, u64)>,
}

impl State {
    fn advance(&mut self, progress: Progress, now: Instant) {
        if progress.done < self.activity.progress.done {
            self.first = None;
        }
        let (since, from) = *self.first.get_or_insert((now, progress.done));
        let left = u128::from(progress.total.saturating_sub(progress.done));
        let millis = (left * (now - since).as_millis()).checked_div((progress.done - from).into());
        self.activity.seconds_left = millis.and_then(|all| all.div_ceil(1000).try_into().ok());
        self.activity.progress = progress;
        self.activity.error = None;
    }
}

impl Publisher {
    pub fn new(cx: &Context, volume: &str, activity: &str) -> Publisher {
        let activity = Activity {
            name: activity.to_owned(),
            progress: Progress::default(),
            seconds_left: None,
            error: None,
            is_permanent: false,
        };
        let (state, changes) = watch::channel(State { activity, first: None });
        let client = cx.client.clone();
        let key = ObjectKey::new("", volume);
        let stop = cx.tasks.shutdown().child_token();
        let writing = write_changes(client.clone(), key.clone(), changes, stop.clone());
        let writer = cx.tasks.spawn_infallible(TaskKind::logged("volume progress"), writing);
        Publisher { client, key, state, stop, writer }
    }

    pub fn report(&self, progress: Progress) {
        self.state.send_modify(|state| state.advance(progress, Instant::now()));
    }

    /// Shows an error until the next report.
    pub fn fail(&self, error: &str) {
        let error = error.chars().take(ERROR_CHARS_MAX).collect();
        self.state.send_modify(|state| state.activity.error = Some(error));
    }

    /// Marks the next error as a [`PermanentFailure`], so that commands stop waiting.
    pub fn mark_permanent(&self) {
        self.state.send_modify(|state| state.activity.is_permanent = true);
    }

    /// Stops publishing progress. Writes `error` to the annotation if there is one, and otherwise
    /// removes the annotation.
    pub async fn finish(self, error: Option<String>) {
        self.stop.cancel();
        let last = error.map(|error| {
            self.fail(&error);
            self.state.borrow().activity.clone()
        });
        // A progress write that is still in flight must not overwrite the final state.
        let _ = self.writer.await;
        write(&self.client, &self.key, last).await;
    }
}

async fn write_changes(
    client: Client,
    key: ObjectKey,
    mut changes: watch::Receiver<State>,
    stop: CancellationToken,
) {
    while let Some(Ok(())) = stop.run_until_cancelled(changes.changed()).await {
        let activity = changes.borrow_and_update().activity.clone();
        write(&client, &key, Some(activity)).await;
        stop.run_until_cancelled(sleep(WRITE_INTERVAL)).await;
    }
}

async fn write(client: &Client, key: &ObjectKey, activity: Option<Activity>) {
    let text = activity.and_then(|activity| serde_json::to_string(&activity).ok());
    let patch = Patch::Merge(json!({"metadata": {"annotations": {PROGRESS: text}}}));
    if let Err(error) = client.patch::<PersistentVolume>(key, patch).await {
        tracing::debug!(volume = key.name, "cannot record progress: {error}");
    }
}

/// Prints the progress of a volume and the errors of attempts, until it `is_done` or has failed
/// permanently.
pub async fn follow(
    client: &Client,
    volume: &str,
    is_done: impl Fn(&PersistentVolume) -> bool + Send,
) -> Result<()> {
    let mut printed = String::new();
    // A failure that is present from the start may be outdated, because the user may just have
    // fixed its cause.
    let mut is_outdated = true;
    let began = Instant::now();
    loop {
        let text = match client.get::<PersistentVolume>("", volume).await {
            Ok(found) if is_done(&found) => return Ok(()),
            Ok(found) => {
                let mut activity = objects::stored::<Activity>(&found, PROGRESS);
                is_outdated &= activity.as_ref().is_some_and(|activity| activity.is_permanent)
                    && began.elapsed() < NEXT_ATTEMPT_MAX;
                if let Some(activity) = &mut activity {
                    activity.is_permanent &= !is_outdated;
                }
                let claim = objects::claim_of(&found).map(|claim| claim.to_string());
                let subject = claim.as_deref().unwrap_or(volume);
                activity.map(|activity| describe(subject, &activity)).transpose()?
            }
            Err(error) if error.is_transient() => Some(format!("retrying: {error}")),
            Err(error) => return Err(error.into()),
        };
        if let Some(text) = text.filter(|text| *text != printed) {
            Output.note(&text);
            printed = text;
        }
        sleep(READ_INTERVAL).await;
    }
}

fn describe(subject: &str, activity: &Activity) -> Result<String> {
    let text = format!("{subject}: {}", line(activity));
    match activity.error {
        Some(_) if activity.is_permanent => bail!("{text}"),
        Some(_) => Ok(format!("{text} (still waiting; the leader goes on)")),
        None => Ok(text),
    }
}

/// Formats the progress as a line.
pub fn line(state: &Activity) -> String {
    state.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_left_follows_the_rate_of_the_current_pass() {
        let activity = r#"{"name": "move", "progress": {"done": 0, "total": 0}, "error": "full"}"#;
        let mut state = State { activity: serde_json::from_str(activity).unwrap(), first: None };
        assert_eq!(line(&state.activity), "move failed: full");
        let start = Instant::now();
        for (seconds, mebibytes, expected) in [
            (0, 0, "move: 0.0 MiB of 2.0 GiB"),
            (30, 512, "move: 512.0 MiB of 2.0 GiB, 1m30s left"),
            (200, 0, "move: 0.0 MiB of 2.0 GiB"),
            (202, 1024, "move: 1.0 GiB of 2.0 GiB, 2s left"),
        ] {
            let progress = Progress { done: mebibytes << 20, total: 2 << 30 };
            state.advance(progress, start + Duration::from_secs(seconds));
            assert_eq!(line(&state.activity), expected);
        }
    }
}
