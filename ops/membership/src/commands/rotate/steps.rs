//! What all rotations have in common: taking a step, and waiting for the cluster to follow.

use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use clap::Args;
use http::Method;
use jiff::Timestamp;
use kontiki_base::backoff::Backoff;
use kontiki_client::Error;
use kontiki_command::{
    parse_duration,
    session::{ConnectionArguments, Session},
};
use kontiki_routes::paths::ROTATION_PATH;
use tokio::time::Instant;

use crate::join::wire::rotation::{HostState, Overview, Step};

#[derive(Args, Debug)]
pub(crate) struct WaitArguments {
    #[command(flatten)]
    connection: ConnectionArguments,
    /// How long to wait for servers and agents; the rotation goes on afterwards
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = parse_duration)]
    timeout: Duration,
}

#[derive(Args, Debug)]
pub(crate) struct RetireArguments {
    #[command(flatten)]
    pub(super) wait: WaitArguments,
    /// The last step: stop accepting what the old keys have signed
    #[arg(long)]
    pub(super) retire: bool,
    /// Retire them even if they may still be in use
    #[arg(long, requires = "retire")]
    pub(super) force: bool,
}

/// A command's connection to the cluster.
pub(super) struct Rotation {
    pub(super) session: Session,
    timeout: Duration,
}

impl WaitArguments {
    pub(super) fn open(&self) -> Result<Rotation> {
        Ok(Rotation { session: self.connection.open()?, timeout: self.timeout })
    }
}

/// What is in use now.
pub(super) async fn overview(session: &Session) -> Result<Overview> {
    let answer = session.client.call(Method::GET, ROTATION_PATH, None).await.map_err(explain)?;
    serde_json::from_slice(&answer.body).context("the server's status of rotations")
}

fn explain(error: Error) -> anyhow::Error {
    match error {
        error if error.is_not_found() => anyhow!(
            "the server cannot rotate keys: it runs an earlier release, or with --store-only"
        ),
        Error::Api { code: 400, message, .. } => anyhow!(message),
        error => error.into(),
    }
}

impl Rotation {
    pub(super) async fn take(&self, step: &Step) -> Result<()> {
        let body = Some(("application/json", serde_json::to_vec(step)?));
        match self.session.client.call(Method::POST, ROTATION_PATH, body).await {
            Ok(_) => Ok(()),
            Err(error) if error.outcome_unknown() => {
                Err(error).context("`kontiki rotate status` shows whether the step was taken")
            }
            Err(error) => Err(explain(error)),
        }
    }

    /// Waits until `pending` has nothing more to wait for.
    pub(super) async fn until(
        &self,
        pending: impl Fn(&Overview) -> Option<String>,
    ) -> Result<Overview> {
        let started = Instant::now();
        let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(3));
        loop {
            let reason = match overview(&self.session).await {
                Ok(overview) => match pending(&overview) {
                    Some(reason) => reason,
                    None => return Ok(overview),
                },
                Err(error) if error.downcast_ref().is_some_and(Error::is_transient) => {
                    format!("{error:#}")
                }
                Err(error) => return Err(error),
            };
            if started.elapsed() >= self.timeout {
                bail!(
                    "not done within {:?}: {reason}; the rotation goes on, see `kontiki rotate \
                     status`",
                    self.timeout
                );
            }
            backoff.wait().await;
        }
    }

    /// Waits for the hosts that follow the rotation, and names those that cannot.
    pub(super) async fn until_followed(&self) -> Result<Overview> {
        let updating = |overview: &Overview| {
            let host = overview.hosts.iter().find(|host| host.state == HostState::Updating)?;
            Some(format!("{}: {}", host.name, host.reason.as_deref().unwrap_or_default()))
        };
        let overview = self.until(updating).await?;
        for host in overview.hosts.iter().filter(|host| host.state == HostState::Behind) {
            let (name, reason) = (&host.name, host.reason.as_deref().unwrap_or_default());
            self.session
                .output
                .note(&format!("{name} is behind, and follows when it can: {reason}"));
        }
        Ok(overview)
    }
}

/// `3 of 4 hosts`, of those that are current.
pub(super) fn current_hosts(overview: &Overview) -> String {
    let current = overview.hosts.iter().filter(|host| host.state == HostState::Current);
    format!("{} of {} hosts", current.count(), overview.hosts.len())
}

/// Seconds since 1970 in RFC 3339.
pub(super) fn time(seconds: i64) -> String {
    Timestamp::from_second(seconds).unwrap_or_default().to_string()
}
