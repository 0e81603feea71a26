//! The record of an unfinished move, which the cluster keeps in a ConfigMap.

use anyhow::{Context, Result};
use ipnet::IpNet;
use k8s_openapi::api::core::v1::{ConfigMap, Node};
use kontiki_api::{
    Object,
    import::{RECORD_NAME, RECORD_NAMESPACE, awaits_takeover},
    meta,
};
use kontiki_client::{Client, ListOptions};
use kontiki_import_plan::{Imported, Settings};
use kontiki_json::json;
use kontiki_netproxy::pod_network::Mode;
use serde::{Deserialize, Serialize};

use crate::connection::is_kontiki;

const KEY: &str = "record.json";
pub(crate) const HAS_ENDED: &str = "this cluster has no unfinished import";

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Record {
    /// The `host:port` of the old API servers.
    pub(crate) old_api_servers: Vec<String>,
    /// The settings that all servers need, besides those of their own old flags.
    pub(crate) server_settings: Settings,
    pub(crate) node_settings: Settings,
    pub(crate) pod_network: Mode,
    pub(crate) pod_ranges: Vec<IpNet>,
    /// The differences that the user has accepted, which nodes do not ask about again.
    pub(crate) accepted: Vec<String>,
    /// Whether the nodes that wait in `import node --wait` may go on.
    pub(crate) may_switch: bool,
    /// Whether `finish` has begun to let volumes be reclaimed, which rules out going back.
    pub(crate) is_finishing: bool,
}

impl Record {
    /// Returns the ConfigMap for the new store.
    pub(crate) fn object(&self) -> Result<Imported> {
        let object = json!({
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": {
                "name": RECORD_NAME,
                "namespace": RECORD_NAMESPACE,
                "uid": uuid::Uuid::new_v4().to_string(),
                "creationTimestamp": meta::time(jiff::Timestamp::now()),
            },
            "data": {KEY: serde_json::to_string_pretty(self)?},
        });
        Ok(Imported {
            group: String::new(),
            resource: "configmaps".into(),
            is_custom: false,
            object,
        })
    }

    /// Reads the record. There is none once the move has ended.
    pub(crate) async fn find(client: &Client) -> Result<Option<Record>> {
        let found = client.find::<ConfigMap>(RECORD_NAMESPACE, RECORD_NAME).await?;
        found.as_ref().map(Record::parse).transpose()
    }

    pub(crate) async fn update(client: &Client, change: impl FnOnce(&mut Record)) -> Result<()> {
        let found = client.find::<ConfigMap>(RECORD_NAMESPACE, RECORD_NAME).await?;
        let mut config_map = found.context(HAS_ENDED)?;
        let mut record = Record::parse(&config_map)?;
        change(&mut record);
        config_map.data = Some([(KEY.to_owned(), serde_json::to_string_pretty(&record)?)].into());
        client.update(&config_map).await?;
        Ok(())
    }

    fn parse(config_map: &ConfigMap) -> Result<Record> {
        let text = config_map.data.as_ref().and_then(|data| data.get(KEY));
        serde_json::from_str(text.map_or("", String::as_str))
            .with_context(|| format!("the ConfigMap {RECORD_NAMESPACE}/{RECORD_NAME} is damaged"))
    }
}

/// The names of a cluster's nodes, by the kubelet that they run.
#[derive(Default)]
pub(crate) struct Nodes {
    pub(crate) waiting: Vec<String>,
    /// Their old kubelet has stopped, and Kontiki's has not reported yet.
    pub(crate) half_way: Vec<String>,
    pub(crate) taken_over: Vec<String>,
}

impl Nodes {
    pub(crate) async fn list(client: &Client) -> Result<Nodes> {
        let mut nodes = Nodes::default();
        for node in client.list::<Node>(&ListOptions::default()).await?.items {
            let group = if awaits_takeover(&node) {
                &mut nodes.waiting
            } else if has_agent(&node) {
                &mut nodes.taken_over
            } else {
                &mut nodes.half_way
            };
            group.push(node.name().to_owned());
        }
        Ok(nodes)
    }
}

/// Whether Kontiki's kubelet has reported a node.
pub(crate) fn has_agent(node: &Node) -> bool {
    let info = node.status.as_ref().and_then(|status| status.node_info.as_ref());
    info.is_some_and(|info| is_kontiki(&info.kubelet_version))
}
