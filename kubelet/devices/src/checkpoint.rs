//! The file that keeps allocations. Monitoring agents read it, so its name and fields are those of
//! Kubernetes.

use std::{collections::BTreeMap, fs, io, path::Path};

use base64::{Engine, engine::general_purpose::STANDARD};
use kontiki_plugins::device_plugin::ContainerAllocateResponse;
use prost::Message;
use serde::{Deserialize, Serialize};

use crate::allocations::{Allocation, Allocations, Key};

/// Name of the file in the directory of device plugins.
pub(crate) const FILE: &str = "kubelet_internal_checkpoint";
/// The NUMA node of devices without one.
const NO_NODE: i64 = -1;

#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Base64(#[from] base64::DecodeError),
    #[error(transparent)]
    Protobuf(#[from] prost::DecodeError),
}

/// What the file contains.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Checkpoint {
    /// Which container has which devices.
    pub(crate) allocations: Allocations,
    /// The resources of device plugins, with their healthy devices.
    pub(crate) resources: BTreeMap<String, Vec<String>>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct File {
    data: Data,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Data {
    pod_device_entries: Vec<Entry>,
    registered_devices: BTreeMap<String, Vec<String>>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Entry {
    #[serde(rename = "PodUID")]
    pod_uid: String,
    container_name: String,
    resource_name: String,
    /// Devices by NUMA node.
    #[serde(rename = "DeviceIDs")]
    device_ids: BTreeMap<i64, Vec<String>>,
    /// The plugin's response as protobuf in base64.
    alloc_resp: String,
}

impl Checkpoint {
    /// The file's text.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let entries = self.allocations.0.iter().map(|(key, allocation)| Entry {
            pod_uid: key.pod.clone(),
            container_name: key.container.clone(),
            resource_name: key.resource.clone(),
            device_ids: by_node(&allocation.devices),
            alloc_resp: STANDARD.encode(allocation.response.encode_to_vec()),
        });
        let data = Data {
            pod_device_entries: entries.collect(),
            registered_devices: self.resources.clone(),
        };
        serde_json::to_vec(&File { data }).expect("texts and numbers serialise to JSON")
    }

    fn decode(text: &[u8]) -> Result<Checkpoint, ReadError> {
        let File { data } = serde_json::from_slice(text)?;
        let mut allocations = Allocations::default();
        for entry in data.pod_device_entries {
            let response = STANDARD.decode(&entry.alloc_resp)?;
            let response = ContainerAllocateResponse::decode(response.as_slice());
            let response = response?;
            let key = Key {
                pod: entry.pod_uid,
                container: entry.container_name,
                resource: entry.resource_name,
            };
            let devices = by_device(entry.device_ids);
            allocations.0.insert(key, Allocation { devices, response });
        }
        Ok(Checkpoint { allocations, resources: data.registered_devices })
    }

    /// Reads the file; nothing is allocated if there is none.
    pub(crate) fn read(path: &Path) -> Result<Checkpoint, ReadError> {
        match fs::read(path) {
            Ok(text) => Checkpoint::decode(&text),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Checkpoint::default()),
            Err(error) => Err(error.into()),
        }
    }
}

fn by_node(devices: &BTreeMap<String, Vec<i64>>) -> BTreeMap<i64, Vec<String>> {
    let mut by_node: BTreeMap<i64, Vec<String>> = BTreeMap::new();
    for (id, nodes) in devices {
        let nodes = if nodes.is_empty() { &[NO_NODE][..] } else { nodes };
        for node in nodes {
            by_node.entry(*node).or_default().push(id.clone());
        }
    }
    by_node
}

fn by_device(by_node: BTreeMap<i64, Vec<String>>) -> BTreeMap<String, Vec<i64>> {
    let mut devices: BTreeMap<String, Vec<i64>> = BTreeMap::new();
    for (node, ids) in by_node {
        for id in ids {
            devices.entry(id).or_default().extend((node != NO_NODE).then_some(node));
        }
    }
    devices
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_has_the_fields_of_kubernetes_and_is_read_back() {
        let key =
            Key { pod: "u".to_owned(), container: "c".to_owned(), resource: "x.y/gpu".into() };
        let response = ContainerAllocateResponse {
            envs: [("GPU".to_owned(), "a".to_owned())].into(),
            ..ContainerAllocateResponse::default()
        };
        let devices = [("a".to_owned(), vec![0, 1]), ("b".to_owned(), vec![])].into();
        let checkpoint = Checkpoint {
            allocations: Allocations([(key, Allocation { devices, response })].into()),
            resources: [("x.y/gpu".to_owned(), vec!["a".to_owned()])].into(),
        };
        let text = String::from_utf8(checkpoint.encode()).unwrap();
        let expected = concat!(
            r#"{"Data":{"PodDeviceEntries":[{"PodUID":"u","ContainerName":"c","#,
            r#""ResourceName":"x.y/gpu","DeviceIDs":{"-1":["b"],"0":["a"],"1":["a"]},"#,
            r#""AllocResp":"CggKA0dQVRIBYQ=="}],"RegisteredDevices":{"x.y/gpu":["a"]}}}"#
        );
        assert_eq!(text, expected);
        assert_eq!(Checkpoint::decode(text.as_bytes()).unwrap(), checkpoint);
        assert!(Checkpoint::decode(b"{").is_err());
    }
}
