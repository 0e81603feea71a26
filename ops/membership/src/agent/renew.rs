//! Renews a node's certificates before they expire, and when they or the cluster's CAs are rotated.

use std::{net::IpAddr, sync::Arc};

use anyhow::{Context, Result, ensure};
use http::Method;
use jiff::Timestamp;
use kontiki_base::{
    pki::signing_request,
    tasks::Tasks,
    tls::{Credentials, Identity, Roots},
};
use kontiki_client::Client;
use kontiki_config::Common;
use kontiki_pki::{Directory, renewal};
use kontiki_routes::paths::RENEW_PATH;
use tokio::sync::watch;

use super::{
    enroll::{self, Node},
    rotation::{self, Followed},
};
use crate::join::{
    state::State,
    wire::{
        AgentReply, AgentRequest,
        rotation::{AgentReport, Announcement},
    },
};

/// Renews the certificates of a running node. Open connections keep the old ones; servers close them
/// before these expire.
pub struct Renewal {
    name: String,
    addresses: Vec<IpAddr>,
    client: Credentials,
    serving: Credentials,
    pki: Directory,
    api: Client,
    config: Common,
    restart: fn(),
}

impl Renewal {
    /// `restart` is called once expired certificates are replaced, because servers refuse every
    /// request on the connections that were opened with them.
    pub fn new(
        config: &Common,
        node: &Node,
        addresses: &[IpAddr],
        api: &Client,
        restart: fn(),
    ) -> Renewal {
        Renewal {
            name: node.name.clone(),
            addresses: addresses.to_vec(),
            client: node.client.clone(),
            serving: node.serving.clone(),
            pki: node.pki.clone(),
            api: api.clone(),
            config: config.clone(),
            restart,
        }
    }

    /// Renews the certificates in the background.
    pub fn keep(
        self,
        announced: watch::Receiver<Option<Announcement>>,
        tasks: &Tasks,
    ) -> Result<()> {
        let reports = watch::Sender::new(self.report()?);
        let input = (Arc::new(self), announced, reports.subscribe(), reports);
        tasks.spawn_permanent(
            "certificate renewal",
            input,
            |(renewal, announced, reported, reports), _| async move {
                let reporting = rotation::report(&renewal.api, &renewal.name, reported);
                tokio::join!(renewal.follow(announced, &reports), reporting);
            },
        );
        Ok(())
    }

    /// Acts when the certificates are due, and when a rotation is announced.
    async fn follow(
        &self,
        mut announced: watch::Receiver<Option<Announcement>>,
        reports: &watch::Sender<AgentReport>,
    ) {
        loop {
            let announcement = announced.borrow_and_update().clone();
            let update = || async {
                let due = self.update(announcement.as_ref()).await?;
                reports.send_replace(self.report()?);
                Ok(due)
            };
            tokio::select! { biased;
                Ok(()) = announced.changed() => {}
                () = renewal::keep(Timestamp::now, Timestamp::now(), update) => {}
            }
        }
    }

    /// Trusts the announced CAs, and renews the certificates if needed. Returns the time of the
    /// next renewal.
    async fn update(&self, announcement: Option<&Announcement>) -> Result<Timestamp> {
        if let Some(announcement) = announcement {
            self.trust(announcement.serial, &announcement.ca)?;
        }
        let end = kontiki_pki::expiry(&self.client.identity().chain_pem)?;
        if end < Timestamp::now() {
            let joined = Box::pin(self.join_again(end)).await;
            joined.inspect_err(|_| super::metrics::count_renewal_error())?;
        }
        let wanted = announcement.map_or(0, |announcement| announcement.certificates_serial);
        let is_outdated = || anyhow::Ok(Followed::load(&self.pki)?.certificates_serial < wanted);
        let has_moved =
            !kontiki_pki::names_all(&self.serving.identity().chain_pem, &self.addresses)?;
        // The serving certificate is the older one if the agent crashed while it saved them.
        let due = renewal::due_of_found(&self.client.identity().chain_pem)?
            .min(renewal::due_of_found(&self.serving.identity().chain_pem)?);
        if due > Timestamp::now() && !has_moved && !is_outdated()? {
            return Ok(due);
        }
        let due = self.renew().await.inspect_err(|_| super::metrics::count_renewal_error())?;
        ensure!(!is_outdated()?, "the server that signed them has not followed the rotation yet");
        Ok(due)
    }

    /// Replaces certificates that have expired while the agent ran, which only a token allows.
    async fn join_again(&self, end: Timestamp) -> Result<()> {
        let problem = format!("the certificate of node {} expired on {end}", self.name);
        let state = State::load(&self.config.data_dir)?.context("the node's state is gone")?;
        enroll::join_again(&self.config, &self.pki, &state, &problem).await?;
        (self.restart)();
        let (client, serving) = self.pki.node()?.context("the node's certificates are gone")?;
        self.client.replace(client)?;
        self.serving.replace(serving)?;
        Ok(())
    }

    fn trust(&self, serial: u64, ca: &str) -> Result<()> {
        let roots = Roots { pem: ca.to_owned() };
        if Followed::save_roots(&self.pki, serial, &roots)? {
            self.client.replace_roots(&roots)?;
            self.serving.replace_roots(&roots)?;
        }
        Ok(())
    }

    fn report(&self) -> Result<AgentReport> {
        Ok(AgentReport {
            serial: Followed::load(&self.pki)?.certificates_serial,
            expires: kontiki_pki::expiry(&self.client.identity().chain_pem)?.as_second(),
        })
    }

    async fn renew(&self) -> Result<Timestamp> {
        let (client_request, client_key) = signing_request()?;
        let (serving_request, serving_key) = signing_request()?;
        let request = AgentRequest {
            node_name: self.name.clone(),
            node_secret: None,
            addresses: self.addresses.clone(),
            client_request,
            serving_request,
        };
        let body = serde_json::to_vec(&request).context("cannot write the request")?;
        let body = Some(("application/json", body));
        let answer = self.api.call(Method::POST, RENEW_PATH, body).await?;
        let reply: AgentReply =
            serde_json::from_slice(&answer.body).context("the server's answer")?;
        let client = Identity { chain_pem: reply.client_chain, key_pem: client_key };
        let serving = Identity { chain_pem: reply.serving_chain, key_pem: serving_key };
        self.trust(reply.serial, &reply.ca)?;
        self.client.replace(client.clone())?;
        self.serving.replace(serving.clone())?;
        self.pki.save_node(&client, &serving)?;
        Followed { certificates_serial: reply.serial, ..Followed::load(&self.pki)? }
            .save(&self.pki)?;
        let ends = kontiki_pki::expiry(&client.chain_pem)?;
        tracing::info!("the certificates of node {} are renewed until {ends}", self.name);
        Ok(renewal::due(Timestamp::now(), ends))
    }
}
