//! Turns each stored object into what Kubernetes gets, and notes what the report needs. Pure.

mod revisions;
mod rights;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use base64::{Engine, engine::general_purpose::STANDARD};
use kontiki_api::{
    default_class::{INGRESS_MARK, STORAGE_MARKS},
    dns_service, import, ingress, load_balancer, local_volumes, meta, pod_network,
    replicated_volumes,
};
use kontiki_json::{Value, json};
use kontiki_pki::token::Role;

use crate::volumes::Volumes;

/// The beginning of Kontiki's annotations, taints and finalizers.
const OWN_PREFIX: &str = "kontiki.dev/";
/// The beginning of the identities with which servers hold Leases.
const HOLDER_PREFIX: &str = "kontiki-";
const CONTROL_PLANE_LABEL: &str = "node-role.kubernetes.io/control-plane";
const RBAC_GROUP: &str = "rbac.authorization.k8s.io";
/// The namespace and name of the API's Service and of its endpoints.
const API_SERVICE: (&str, &str) = ("default", "kubernetes");
const SNAPSHOT_GROUP: &str = "snapshot.storage.k8s.io";
/// Only the sidecar of a snapshot's driver removes this finalizer.
const CONTENT_FINALIZER: &str =
    "snapshot.storage.kubernetes.io/volumesnapshotcontent-bound-protection";

/// What the report counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Finding {
    DnsSettings,
    Fencing,
    Finalizer,
    ForeignKey,
    Gateway,
    Ingress,
    LoadBalancer,
    NetworkPolicy,
    UnfinishedImport,
    VolumeSnapshot,
}

#[derive(Default)]
pub(crate) struct Converter {
    /// Whether the Service `kube-dns` is the built-in one. Its IPAddress comes first in the store.
    pub has_built_in_dns: bool,
    /// The addresses at which pods expect DNS.
    pub dns_addresses: Vec<String>,
    /// Whether the cluster does without the built-in DNS, so that kubeadm must install none.
    pub has_other_dns: bool,
    pub findings: BTreeMap<Finding, usize>,
    /// The addresses of the API servers.
    pub addresses: BTreeSet<String>,
    pub api_port: Option<u64>,
    /// The first by name of the nodes that are servers.
    pub first_server: Option<String>,
    pub volumes: Volumes,
}

impl Converter {
    pub(crate) fn count(&mut self, finding: Finding) {
        *self.findings.entry(finding).or_default() += 1;
    }

    /// Returns the JSON for Kubernetes, or `None` for an object that is left out. Nodes have to
    /// come before PersistentVolumes, and Endpoints before Services, as they do in the store.
    pub(crate) fn convert(&mut self, mut object: Value) -> Result<Option<Vec<u8>>> {
        let api_version = object["apiVersion"].as_str().unwrap_or_default();
        let group = api_version.rsplit_once('/').map_or("", |(group, _)| group).to_owned();
        let kind = object["kind"].as_str().unwrap_or_default().to_owned();
        let kind = (group.as_str(), kind.as_str());
        self.note(kind, &object);
        if self.is_left_out(kind, &object) {
            return Ok(None);
        }
        if self.remove_finalizers(kind, &mut object)
            && meta::is_deleting(&object)
            && meta::finalizers(&object).is_empty()
        {
            // Only the update that removes the last finalizer would have deleted the object.
            return Ok(None);
        }
        match kind {
            ("", "Node") => {
                self.volumes.add_node(&object);
                clean_node(&mut object);
            }
            ("", "PersistentVolume") => object = self.volumes.convert(object)?,
            ("", "Service") if (meta::namespace(&object), meta::name(&object)) == API_SERVICE => {
                if let Some(target) = object.pointer_mut("/spec/ports/0/targetPort") {
                    // The endpoints have the current port, unless no server has announced itself.
                    self.api_port = self.api_port.or(target.as_u64());
                    if let Some(port) = self.api_port {
                        *target = json!(port);
                    }
                }
            }
            (RBAC_GROUP, "ClusterRole") => rights::narrow_role(&mut object),
            (RBAC_GROUP, "ClusterRoleBinding") => rights::narrow_binding(&mut object),
            ("apps", "ControllerRevision") => return Ok(Some(revisions::encode(object))),
            // New objects would get a class that nothing serves.
            ("storage.k8s.io", "StorageClass") if is_own_provisioner(&object["provisioner"]) => {
                remove_annotations(&mut object, |key| STORAGE_MARKS.contains(&key));
            }
            ("networking.k8s.io", "IngressClass")
                if object["spec"]["controller"] == ingress::CONTROLLER =>
            {
                remove_annotations(&mut object, |key| key == INGRESS_MARK);
            }
            _ => {}
        }
        Ok(Some(object.to_vec()))
    }

    fn note(&mut self, kind: (&str, &str), object: &Value) {
        let name = (meta::namespace(object), meta::name(object));
        if kind == ("", "Service") && name.0 == dns_service::NAMESPACE {
            let has_address = self
                .dns_addresses
                .iter()
                .any(|address| object["spec"]["clusterIP"] == address.as_str());
            self.has_other_dns |= (has_address || name.1 == dns_service::NAME)
                && !dns_service::is_built_in_value(object);
        }
        let finding = match kind {
            ("", "ConfigMap") if name == (dns_service::NAMESPACE, dns_service::NAME) => {
                Finding::DnsSettings
            }
            ("", "ConfigMap") if name == (import::RECORD_NAMESPACE, import::RECORD_NAME) => {
                Finding::UnfinishedImport
            }
            ("", "Endpoints") if name == API_SERVICE => {
                self.api_port = object.pointer("/subsets/0/ports/0/port").and_then(Value::as_u64);
                let addresses = items(&object["subsets"]).flat_map(|set| items(&set["addresses"]));
                let addresses = addresses.filter_map(|address| address["ip"].as_str());
                return self.addresses.extend(addresses.map(str::to_owned));
            }
            ("", "Node") if meta::label(object, CONTROL_PLANE_LABEL).is_some() => {
                self.first_server.get_or_insert_with(|| name.1.to_owned());
                return;
            }
            ("", "Pod")
                if meta::annotation(object, kontiki_api::fencing::ANNOTATION) == Some("true") =>
            {
                Finding::Fencing
            }
            ("", "Service") if has_own_load_balancer(object) => Finding::LoadBalancer,
            ("gateway.networking.k8s.io", "Gateway") => Finding::Gateway,
            ("networking.k8s.io", "Ingress") => Finding::Ingress,
            ("networking.k8s.io", "NetworkPolicy") => Finding::NetworkPolicy,
            (SNAPSHOT_GROUP, "VolumeSnapshotContent") if is_own_snapshot(object) => {
                Finding::VolumeSnapshot
            }
            _ => return,
        };
        self.count(finding);
    }

    fn is_left_out(&self, kind: (&str, &str), object: &Value) -> bool {
        let namespace = meta::namespace(object);
        let is_own = match kind {
            // Events would never expire without a lease.
            ("" | "events.k8s.io", "Event") => true,
            ("", "ConfigMap") => {
                (namespace, meta::name(object)) == (import::RECORD_NAMESPACE, import::RECORD_NAME)
            }
            // kube-apiserver makes these again, and would never correct their port.
            ("", "Endpoints") | ("discovery.k8s.io", "EndpointSlice") => {
                (namespace, meta::name(object)) == API_SERVICE
            }
            (RBAC_GROUP, "ClusterRole" | "ClusterRoleBinding") => {
                meta::name(object) == rights::POLICY_AGENT
            }
            ("", "Secret") => object["type"] == "kontiki.dev/upgrade" || is_join_token(object),
            ("", "Service") => dns_service::is_built_in_value(object),
            // Kontiki's Leases last long, and would keep their next holders waiting.
            ("coordination.k8s.io", "Lease") => {
                let holder = object["spec"]["holderIdentity"].as_str().unwrap_or_default();
                let is_of_server = holder.starts_with(HOLDER_PREFIX)
                    || meta::label(object, "apiserver.kubernetes.io/identity").is_some();
                namespace == "kube-node-lease" || (namespace == "kube-system" && is_of_server)
            }
            ("networking.k8s.io", "IPAddress") => {
                let parent = &object["spec"]["parentRef"];
                self.has_built_in_dns
                    && parent["namespace"] == dns_service::NAMESPACE
                    && parent["name"] == dns_service::NAME
            }
            _ => false,
        };
        is_own || meta::label(object, import::LEFTOVER_LABEL) == Some("true")
    }

    /// Removes the finalizers that only Kontiki would remove. Returns whether there were any.
    fn remove_finalizers(&mut self, kind: (&str, &str), object: &mut Value) -> bool {
        let of_upstream = match kind {
            ("", "Service") if has_own_load_balancer(object) => Some(load_balancer::FINALIZER),
            (SNAPSHOT_GROUP, "VolumeSnapshotContent") if is_own_snapshot(object) => {
                Some(CONTENT_FINALIZER)
            }
            _ => None,
        };
        let is_removed = remove_items(object, "/metadata/finalizers", |finalizer| {
            let name = finalizer.as_str().unwrap_or_default();
            name.starts_with(OWN_PREFIX)
                || name.starts_with(replicated_volumes::COPY_PREFIX)
                || Some(name) == of_upstream
        });
        if is_removed {
            self.count(Finding::Finalizer);
        }
        is_removed
    }
}

/// Removes what only Kontiki's agents and controllers would ever take back.
fn clean_node(node: &mut Value) {
    remove_annotations(node, |key| key.starts_with(OWN_PREFIX));
    remove_items(node, "/spec/taints", |taint| {
        taint["key"].as_str().is_some_and(|key| key.starts_with(OWN_PREFIX))
    });
    remove_items(node, "/status/conditions", |condition| {
        condition["type"] == pod_network::DROPPED_CONDITION
    });
}

/// kube-apiserver would let such a token in as one of `system:bootstrappers`.
fn is_join_token(secret: &Value) -> bool {
    let groups = secret["data"]["auth-extra-groups"].as_str().unwrap_or_default();
    let groups = STANDARD.decode(groups).unwrap_or_default();
    let is_own = |group: &str| [Role::Server, Role::Agent].map(Role::group).contains(&group.trim());
    secret["type"] == "bootstrap.kubernetes.io/token"
        && String::from_utf8_lossy(&groups).split(',').any(is_own)
}

fn has_own_load_balancer(service: &Value) -> bool {
    meta::annotation(service, load_balancer::ADDRESSES_ANNOTATION).is_some()
}

fn is_own_snapshot(content: &Value) -> bool {
    is_own_provisioner(&content["spec"]["driver"])
}

fn is_own_provisioner(name: &Value) -> bool {
    matches!(name.as_str(), Some(local_volumes::PROVISIONER | replicated_volumes::PROVISIONER))
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Removes items from the list at `pointer`. Returns whether it has found any.
fn remove_items(object: &mut Value, pointer: &str, is_removed: impl Fn(&Value) -> bool) -> bool {
    let Some(list) = object.pointer_mut(pointer).and_then(Value::as_array_mut) else {
        return false;
    };
    let before = list.len();
    list.retain(|item| !is_removed(item));
    list.len() < before
}

fn remove_annotations(object: &mut Value, is_removed: impl Fn(&str) -> bool) {
    if let Some(all) = object.pointer_mut("/metadata/annotations").and_then(Value::as_object_mut) {
        all.retain(|key, _| !is_removed(key));
    }
}
