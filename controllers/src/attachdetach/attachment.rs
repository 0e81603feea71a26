//! The next write for each node that needs or has a volume.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::{
    api::core::v1::{AttachedVolume, Node},
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use kontiki_api::Object;
use kontiki_base::digest::sha256_hex;
use kontiki_json::json;

use super::{
    CsiVolume, events,
    users::{self, Departure},
};
use crate::{
    action::{Action, Context, Count, Plan, Target},
    cluster_cache::{CachedPod, ClusterCache, Key, VolumeAttachment},
};

/// A volume, and what was observed of it.
struct Observed<'a> {
    cache: &'a ClusterCache,
    volume: &'a CsiVolume<'a>,
    users: BTreeMap<&'a str, Vec<&'a CachedPod>>,
    attachments: BTreeMap<&'a str, &'a VolumeAttachment>,
}

pub(super) fn plan(cache: &ClusterCache, volume: &CsiVolume<'_>, context: Context<'_>) -> Plan {
    let attachments = cache.volume_index.attachments_of_volume(volume.volume.name());
    let attachments = attachments.filter_map(|key| cache.volume_attachments.get(key));
    let attachments = attachments
        .map(|one| (one.spec()["nodeName"].as_str().unwrap_or_default(), &**one))
        .collect();
    let users = users::by_node(cache, volume);
    let observed = Observed { cache, volume, users, attachments };
    let listed = cache.volume_index.nodes_with_volume(&volume.unique_name());
    let nodes: BTreeSet<&str> = (observed.users.keys().chain(observed.attachments.keys()).copied())
        .chain(listed.map(String::as_str))
        .collect();
    let mut plan = Plan::default();
    for node in nodes {
        match (observed.users.get(node), observed.attachments.get(node)) {
            (Some(pods), Some(attachment)) if observed.keeps_attachment(node) => {
                observed.report(node, pods, attachment, &mut plan);
            }
            (Some(pods), None) => observed.attach(node, pods, &mut plan),
            (_, Some(attachment)) => observed.detach(node, attachment, context, &mut plan),
            (None, None) => plan.then(observed.list(node, false)),
        }
    }
    if plan.is_idle() && plan.reasons.is_empty() {
        plan.because("it is attached where pods need it");
    }
    plan
}

impl Observed<'_> {
    /// Creates a VolumeAttachment, unless the volume can be on one node only and is on another.
    fn attach(&self, node: &str, pods: &[&CachedPod], plan: &mut Plan) {
        let (driver, name) = (self.volume.driver, self.volume.volume.name());
        // The node's status may still list the volume if its VolumeAttachment was deleted.
        plan.then(self.list(node, false));
        if !self.needs_attachment() {
            return plan.because(format!("{driver} needs no attachment"));
        }
        let others: Vec<&str> = self.attachments.keys().copied().collect();
        let is_first = self.users.keys().next() == Some(&node);
        if self.is_exclusive() && !(others.is_empty() && is_first) {
            plan.lasting.extend(events::multi_attach(name, pods, &self.users, node));
            return plan.because(format!("it is on another node than {node}"));
        }
        let metadata = ObjectMeta {
            name: Some(attachment_name(self.volume.handle, driver, node)),
            ..ObjectMeta::default()
        };
        let source = json!({"persistentVolumeName": name});
        let spec = json!({"attacher": driver, "nodeName": node, "source": source});
        let attachment = VolumeAttachment::new(metadata, json!({ "spec": spec }));
        plan.then([Action::create(&attachment)]);
    }

    /// The answer can change while pods wait, because a CSIDriver may be created after them.
    fn needs_attachment(&self) -> bool {
        let driver = self.cache.csi_drivers.get(&Key::new("", self.volume.driver));
        driver.is_none_or(|driver| driver.spec()["attachRequired"] != false)
    }

    /// An attachment that has become needless stays while the node uses the volume.
    fn keeps_attachment(&self, node: &str) -> bool {
        let node = self.cache.nodes.get(&Key::new("", node));
        self.needs_attachment()
            || node.is_none_or(|node| users::is_in_use(node, &self.volume.unique_name()))
    }

    /// Whether its access modes allow only one node.
    fn is_exclusive(&self) -> bool {
        let mut modes = self.volume.volume.access_modes().peekable();
        modes.peek().is_some() && !modes.any(|mode| mode.ends_with("Many"))
    }

    /// Lets the kubelet mount the volume once it is attached.
    fn report(
        &self,
        node: &str,
        pods: &[&CachedPod],
        attachment: &VolumeAttachment,
        plan: &mut Plan,
    ) {
        let name = self.volume.volume.name();
        if attachment.is_deleting() {
            plan.then(self.list(node, false));
            return plan.because(format!("it is being detached from {node} before it is attached"));
        }
        let status = attachment.status();
        if status["attached"] == true {
            let Some(action) = self.list(node, true) else { return };
            let mut notes = events::attached(name, pods);
            let first = notes.next();
            plan.notes.extend(notes);
            return plan.then([match first {
                Some(note) => action.note(note),
                None => action,
            }]);
        }
        if let Some(error) = status["attachError"]["message"].as_str() {
            plan.notes.extend(events::attach_failed(name, pods, error));
        }
        plan.because(format!("{} attaches it to {node}", self.volume.driver));
    }

    /// Deletes the VolumeAttachment once the kubelet has unmounted the volume, and does not mount it
    /// again.
    fn detach(
        &self,
        node: &str,
        attachment: &VolumeAttachment,
        context: Context<'_>,
        plan: &mut Plan,
    ) {
        if attachment.is_deleting() {
            plan.then(self.list(node, false));
            return plan.because(format!("{} detaches it from {node}", self.volume.driver));
        }
        let departure = users::departure(self.cache, self.volume, node, context);
        if let Departure::Mounted(remaining) = departure {
            remaining.into_iter().for_each(|remaining| plan.recheck(remaining));
            return plan.because(format!("it is still mounted on {node}"));
        }
        if let Some(action) = self.list(node, false) {
            return plan.then([action]);
        }
        let delete = Action::delete(Target::from_object(attachment).any_version());
        plan.then([match departure {
            Departure::Forced(reason) => delete.counted(Count::ForcedDetach { reason }),
            _ => delete,
        }]);
    }

    /// Adds the volume to the node's attached volumes, or removes it; `None` if nothing changes.
    fn list(&self, node: &str, attached: bool) -> Option<Action> {
        let node: &Node = self.cache.nodes.get(&Key::new("", node))?;
        let name = self.volume.unique_name();
        let volumes = node.status.as_ref().and_then(|status| status.volumes_attached.as_ref());
        if volumes.into_iter().flatten().any(|volume| volume.name == name) == attached {
            return None;
        }
        let mut updated = node.clone();
        let volumes = &mut updated.status.get_or_insert_default().volumes_attached;
        let list = volumes.get_or_insert_default();
        if attached {
            list.push(AttachedVolume { name, device_path: String::new() });
        } else {
            list.retain(|volume| volume.name != name);
        }
        if list.is_empty() {
            *volumes = None;
        }
        Action::update_status(node, &updated)
    }
}

/// The name that the CSI attacher and kubelets expect.
fn attachment_name(handle: &str, driver: &str, node: &str) -> String {
    let hex = sha256_hex(format!("{handle}{driver}{node}"));
    format!("csi-{hex}")
}
