//! Carries a report to one server: through the tunnel, or else through the API.
//!
//! The API is for servers of release 0.3.0, for reports that are too large for a channel, and for
//! the moments in which a tunnel is being opened.

use std::{collections::HashMap, sync::Arc};

use http::Method;
use kontiki_client::{Client, Error, ServerList};
use kontiki_tunnel::{Channel, ChannelError, Channels};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

use super::{AnnouncementReport, AnnouncementResponse, CHANNEL, PATH};

type Call = (AnnouncementReport, oneshot::Sender<AnnouncementResponse>);

/// The open channels for reports, by `host:port` of their server. Cheap to clone.
#[derive(Clone, Default)]
pub struct ReportChannels(Arc<Mutex<HashMap<String, mpsc::Sender<Call>>>>);

impl ReportChannels {
    pub fn register(&self, channels: &mut Channels) {
        let this = self.clone();
        channels.register(CHANNEL, move |channel| this.clone().serve(channel));
    }

    async fn serve(self, mut channel: Channel) {
        let (queue, mut calls) = mpsc::channel::<Call>(1);
        self.0.lock().retain(|_, queue| !queue.is_closed());
        self.0.lock().insert(channel.peer.clone(), queue);
        // Only one report is under way, so a paused server gets no backlog.
        while let Some((report, reply)) = calls.recv().await {
            if reply.is_closed() {
                continue;
            }
            match channel.sender.send(&report).await {
                Ok(()) => {}
                Err(ChannelError::TooLarge(_)) => continue,
                Err(_) => return,
            }
            let Ok(response) = channel.receiver.receive().await else { return };
            let _ = reply.send(response);
        }
    }

    async fn call(
        &self,
        server: &str,
        report: &AnnouncementReport,
    ) -> Option<AnnouncementResponse> {
        let queue = self.0.lock().get(server)?.clone();
        let (reply, response) = oneshot::channel();
        queue.send((report.clone(), reply)).await.ok()?;
        response.await.ok()
    }
}

/// The way to one server.
pub(super) enum Transport {
    InProcess(Client),
    Remote {
        server: String,
        channels: ReportChannels,
        tls: Arc<rustls::ClientConfig>,
        /// It exists only while it is needed, because its connection is probed twice a second.
        client: Option<Client>,
    },
}

impl Transport {
    pub(super) fn lacks_tunnel(&self) -> bool {
        let Transport::Remote { server, channels, .. } = self else { return false };
        channels.0.lock().get(server).is_none_or(mpsc::Sender::is_closed)
    }

    pub(super) async fn send(
        &mut self,
        report: &AnnouncementReport,
    ) -> Result<AnnouncementResponse, Error> {
        let client = match self {
            Transport::InProcess(client) => client,
            Transport::Remote { server, channels, tls, client } => {
                if let Some(response) = channels.call(server, report).await {
                    *client = None;
                    return Ok(response);
                }
                // One client each: it must not fail over to another server.
                let list = ServerList::new(vec![server.clone()]);
                client.get_or_insert_with(|| Client::remote_with(list, (**tls).clone()))
            }
        };
        let body = serde_json::to_vec(report).unwrap_or_default();
        let reply = client.call(Method::POST, PATH, Some(("application/json", body))).await?;
        Ok(serde_json::from_slice(&reply.body).unwrap_or_default())
    }
}
