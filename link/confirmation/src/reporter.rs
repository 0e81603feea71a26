//! Tells every server how far this node's rules have come, and which ended endpoints it still uses.
//! The same channel carries the questions of pods that [wait for nodes](crate::patience).

use std::{pin::pin, sync::Arc, time::Duration};

use kontiki_base::backoff::Backoff;
use kontiki_client::ClusterSize;
use kontiki_feed::Role;
use kontiki_tunnel::{Channel, ChannelError};
use parking_lot::Mutex;
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use crate::{
    Agent,
    agent::{POLL_INTERVAL, POLL_MAX},
    ended::EndedEndpoints,
    wire::{Report, Reporting},
};

/// In a larger cluster, reports are sent only together with heartbeats.
const PROMPT_NODES_MAX: usize = 32;
/// The time after which the rules probably follow a change.
const RULES_DELAY: Duration = Duration::from_millis(5);
/// After this many polls no pod waits for a change any more, and a look at each beat is enough.
const POLLS_MAX: u32 = 32;

/// The reports of one node.
pub struct Reporter {
    agent: Arc<Agent>,
    ended: Arc<Mutex<EndedEndpoints>>,
    changes: watch::Receiver<()>,
}

impl Reporter {
    /// Follows the agent's EndpointSlices. A node that discards them has no rules, and so reports
    /// only revisions.
    pub fn new(agent: &Arc<Agent>, role: Role) -> Arc<Reporter> {
        let ended = Arc::<Mutex<EndedEndpoints>>::default();
        let (changed, changes) = watch::channel(());
        let recorded = ended.clone();
        agent.slices.on_change(move |change| {
            let mut ended = recorded.lock();
            ended.record_revision(change);
            if role == Role::Applies {
                ended.record_endpoints(change, Instant::now());
            }
            changed.send_replace(());
        });
        Arc::new(Reporter { agent: agent.clone(), ended, changes })
    }

    /// Reports to one server until its channel ends. `beats` changes with each heartbeat.
    pub async fn serve<T>(self: Arc<Self>, mut channel: Channel, beats: watch::Receiver<T>) {
        if let Err(error) = self.send(&mut channel, beats).await {
            tracing::debug!(server = channel.peer, "reports of endpoints have ended: {error}");
        }
    }

    async fn send<T>(
        &self,
        channel: &mut Channel,
        mut beats: watch::Receiver<T>,
    ) -> Result<(), ChannelError> {
        let mut changes = self.changes.clone();
        let mut backoff = Backoff::new(POLL_INTERVAL, POLL_MAX);
        let mut sent = None;
        let mut questions = self.agent.lag.questions();
        let mut is_asking = false;
        loop {
            changes.mark_unchanged();
            let (report, is_settled) = self.look();
            if sent.as_ref() != Some(&report) {
                channel.sender.send(&Reporting::Report(report.clone())).await?;
                sent = Some(report);
            }
            let mut due = pin!(self.next_look(&mut changes, &mut beats, &mut backoff, is_settled));
            loop {
                tokio::select! { biased;
                    outcome = &mut due => break outcome?,
                    lowest = channel.receiver.receive() => {
                        self.agent.lag.record_lowest(lowest?);
                        is_asking = false;
                    }
                    // Pods share the questions, so that many of them cannot hold up the reports.
                    Ok(()) = questions.changed(), if !is_asking => {
                        channel.sender.send(&Reporting::AskLowest).await?;
                        is_asking = true;
                    }
                }
            }
        }
    }

    /// Waits until the report may have to be renewed.
    async fn next_look<T>(
        &self,
        changes: &mut watch::Receiver<()>,
        beats: &mut watch::Receiver<T>,
        backoff: &mut Backoff,
        is_settled: bool,
    ) -> Result<(), ChannelError> {
        let is_prompt =
            self.agent.size.batch_interval() <= ClusterSize::batch_interval_for(PROMPT_NODES_MAX);
        let is_polling = is_prompt && !is_settled && backoff.failures() < POLLS_MAX;
        tokio::select! { biased;
            Ok(()) = changes.changed(), if is_prompt => {
                backoff.reset();
                sleep(RULES_DELAY).await;
            }
            beat = beats.changed() => beat.map_err(|_| ChannelError::Closed)?,
            () = sleep(backoff.next_exact_delay()), if is_polling => {}
        }
        Ok(())
    }

    /// Returns the report, and whether it stays the same until a slice changes.
    fn look(&self) -> (Option<Report>, bool) {
        let recorded = self.agent.slices.revision();
        let mut ended = self.ended.lock();
        let report = ended.report(recorded, &self.agent.is_free, Instant::now());
        let is_settled = report.as_ref().is_some_and(|report| ended.is_settled(report));
        (report, is_settled)
    }
}
