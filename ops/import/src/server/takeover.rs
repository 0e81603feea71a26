//! The route of a node that is taken over, or handed back. The node proves itself with the
//! certificate of its old kubelet, so it gets no right that it did not have.

use std::net::IpAddr;

use bytes::Bytes;
use http::{Method, Request};
use k8s_openapi::api::{
    coordination::v1::Lease,
    core::v1::{Node, Pod, Taint},
};
use kontiki_api::{
    Object, Status,
    import::{AWAITING_TAINT, LEFTOVER_LABEL, awaits_takeover},
    meta,
    user::UserInfo,
};
use kontiki_client::{Client, DeleteOptions, ListOptions, ObjectKey, Patch};
use kontiki_json::json;
use kontiki_membership::{
    join::holder,
    server::operations::{Operations, servers, source_address},
};
use kontiki_routes::{Handler, HandlerResult, Route, calling_node};
use serde::{Deserialize, Serialize};

use crate::{
    pods::Ending,
    record::{HAS_ENDED, Record, has_agent},
};

/// The namespace of the Leases of nodes.
pub(crate) const LEASES: &str = "kube-node-lease";
/// The holder of a node's Lease while `kontiki import node --wait` waits on that node.
pub(crate) const READY_TO_SWITCH: &str = "kontiki-import";

/// What a node learns with each request.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Reply {
    pub(crate) record: Record,
    /// The `host:port` of Kontiki's servers.
    pub(crate) servers: Vec<String>,
    /// The `host:port` at which the servers reach each other.
    pub(crate) peers: Vec<String>,
    /// The addresses that the old kubelet has reported.
    pub(crate) addresses: Vec<IpAddr>,
    /// Whether Kontiki's kubelet has reported the node.
    pub(crate) has_agent: bool,
    /// How to stop the node's containers. Only the answer to a GET has this.
    pub(crate) endings: Vec<Ending>,
    /// Why an agent would get no certificate for this node. It has to know before its pods stop.
    pub(crate) refusal: Option<String>,
}

pub struct Takeovers {
    /// A client with an administrator's rights.
    pub client: Client,
    pub operations: Operations,
}

impl Handler for Takeovers {
    async fn handle(&self, _: Route, user: &UserInfo, request: &Request<Bytes>) -> HandlerResult {
        let name = calling_node(user)?;
        let failed = |error: anyhow::Error| Status::service_unavailable(format!("{error:#}"));
        let record = Record::find(&self.client).await.map_err(failed)?;
        let record = record.filter(|record| !record.is_finishing);
        let record = record.ok_or_else(|| Status::expired(HAS_ENDED.to_owned()))?;
        let node =
            self.client.find::<Node>("", name).await.map_err(|error| failed(error.into()))?;
        // A Node that the user has deleted is registered anew by the agent.
        if let Some(node) = &node {
            match *request.method() {
                Method::POST if awaits_takeover(node) => {
                    self.take_over(node).await.map_err(failed)?
                }
                Method::PUT if awaits_takeover(node) => {
                    self.renew_lease(name, READY_TO_SWITCH).await.map_err(failed)?;
                }
                Method::DELETE => self.hand_back(node).await.map_err(failed)?,
                _ => {}
            }
        }
        let mut endings = Vec::new();
        if request.method() == Method::GET {
            let own = ListOptions::default().fields(&format!("spec.nodeName={name}"));
            let pods = self.client.list::<Pod>(&own).await.map_err(|error| failed(error.into()))?;
            endings.extend(pods.items.iter().flat_map(Ending::of));
        }
        let has_agent = node.as_ref().is_some_and(has_agent);
        let node = node.unwrap_or_default().to_value();
        let status = &node["status"];
        let addresses = status["addresses"].as_array().into_iter().flatten();
        let internal = addresses.filter(|address| address["type"] == "InternalIP");
        let addresses: Vec<IpAddr> =
            internal.filter_map(|entry| entry["address"].as_str()?.parse().ok()).collect();
        let members = self.operations.store.members();
        kontiki_routes::json(&Reply {
            record,
            servers: servers(&members),
            peers: members.iter().map(|member| member.peer_address.clone()).collect(),
            refusal: self.operations.check_agent(name, &addresses, source_address(request)).err(),
            addresses,
            has_agent,
            endings,
        })
    }
}

impl Takeovers {
    async fn take_over(&self, node: &Node) -> anyhow::Result<()> {
        let name = node.name();
        // The agent must never see the old kube-proxy, which it would start again.
        let leftovers =
            ListOptions::default().labels(LEFTOVER_LABEL).fields(&format!("spec.nodeName={name}"));
        let at_once = DeleteOptions { grace_period_seconds: Some(0), ..DeleteOptions::default() };
        for pod in self.client.list::<Pod>(&leftovers).await?.items {
            self.client.delete::<Pod>(&ObjectKey::from_object(&pod), &at_once).await?;
        }
        // Without a renewal, the node would count as lost before its agent has started.
        self.renew_lease(name, name).await?;
        let mut updated = node.clone();
        let taints = updated.spec.get_or_insert_default().taints.get_or_insert_default();
        taints.retain(|taint| taint.key != AWAITING_TAINT);
        self.client.update(&updated).await?;
        tracing::info!("node {name:?} is taken over");
        Ok(())
    }

    async fn renew_lease(&self, node: &str, holder: &str) -> anyhow::Result<()> {
        let now = meta::micro_time(jiff::Timestamp::now());
        let renewal = Patch::Merge(json!({"spec": {"holderIdentity": holder, "renewTime": now}}));
        match self.client.patch::<Lease>(&ObjectKey::new(LEASES, node), renewal).await {
            Err(error) if !error.is_not_found() => Err(error.into()),
            _ => Ok(()),
        }
    }

    async fn hand_back(&self, node: &Node) -> anyhow::Result<()> {
        let mut updated = node.clone();
        if !awaits_takeover(node) {
            let taint = Taint {
                key: AWAITING_TAINT.to_owned(),
                effect: "NoSchedule".to_owned(),
                ..Taint::default()
            };
            updated.spec.get_or_insert_default().taints.get_or_insert_default().push(taint);
        }
        // The machine has lost the secret by which it held the name.
        updated.metadata.annotations.get_or_insert_default().remove(holder::ANNOTATION);
        self.client.update(&updated).await?;
        // A later takeover waits for a new report of the version.
        let unreported = json!({"status": {"nodeInfo": {"kubeletVersion": ""}}});
        let key = ObjectKey::from_object(node);
        self.client.patch_status::<Node>(&key, Patch::Merge(unreported)).await?;
        tracing::info!("node {:?} is handed back to its old kubelet", node.name());
        Ok(())
    }
}
