//! Pure functions that decide the next step for each VolumeSnapshot, content and claim.
//!
//! Upstream's snapshot-controller may work on the same objects. It cannot create the
//! VolumeSnapshotContent for a local volume, but accepts ours. Our steps never undo a write that it
//! would repeat, so the two do not fight.

use std::sync::Arc;

use anyhow::{Context as _, Result, bail, ensure};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kontiki_api::{Object, local_volumes::PROVISIONER, meta, quantity::Quantity};
use kontiki_client::{ObjectKey, Store};
use kontiki_json::{Value, json};
use kontiki_transfer::state::Source;

use super::api::{
    CLAIM_FINALIZER, CONTENT_FINALIZER, Class, Content, DEFAULT_CLASS, SNAPSHOT_FINALIZERS,
    Snapshot,
};
use crate::{
    claims::{Claims, DataSource, awaits, has_image, named_volume},
    objects::{annotation, data_node, volume_mode},
    workers::Plan,
    writes::{Write, has_finalizer},
};

#[derive(Clone, Debug)]
pub(super) enum Step {
    Write(Write),
    /// Tell the user why the VolumeSnapshot has no content.
    Refuse(Arc<Snapshot>, String),
    /// Create the file of a content, or find the file of a pre-provisioned content.
    Take(Arc<Content>),
    /// Remove the file of a content, then its finalizer.
    Remove(Arc<Content>),
}

impl Step {
    fn action(&self) -> String {
        match self {
            Step::Write(write) => write.to_string(),
            Step::Refuse(snapshot, why) => {
                format!("tell the snapshot {} that {why}", snapshot.uid())
            }
            Step::Take(content) => format!("take {} ({})", content.name(), content.uid()),
            Step::Remove(content) => format!("remove {} ({})", content.name(), content.uid()),
        }
    }
}

pub(super) struct Cache {
    pub(super) snapshots: Store<Snapshot>,
    pub(super) contents: Store<Content>,
    pub(super) classes: Store<Class>,
    pub(super) claims: Claims,
}

impl Cache {
    pub(super) fn plan(&self) -> Plan<Step> {
        let mut steps = Vec::new();
        for snapshot in self.snapshots.list() {
            match self.plan_snapshot(&snapshot) {
                Ok(write) => steps.extend(write.map(Step::Write)),
                Err(why) => steps.push(Step::Refuse(snapshot, why.to_string())),
            }
        }
        for content in self.contents.list().iter().filter(|content| content.is_ours()) {
            steps.extend(self.plan_content(content));
        }
        for claim in self.claims.all.list() {
            steps.extend(self.release_claim(&claim).map(Step::Write));
        }
        steps.into_iter().map(|step| (step.action(), step)).collect()
    }

    fn plan_snapshot(&self, snapshot: &Snapshot) -> Result<Option<Write>> {
        let content = self.contents.get(&ObjectKey::new("", snapshot.content()));
        if !content.as_ref().map_or_else(|| self.is_ours(snapshot), |content| content.is_ours()) {
            return Ok(None);
        }
        if snapshot.is_deleting() {
            let content = content.filter(|content| content.is_bound_to(snapshot));
            return Ok(self.finish_deletion(snapshot, content.as_deref()));
        }
        let Some(content) = content else { return self.create_content(snapshot).map(Some) };
        let is_reserved = content.reference("uid").is_empty()
            && content.snapshot() == ObjectKey::from_object(snapshot);
        ensure!(
            (is_reserved || content.is_bound_to(snapshot))
                && snapshot.claim().is_some() == content.spec["source"]["volumeHandle"].is_string(),
            "the VolumeSnapshotContent {} is not meant for this snapshot. Create one with a \
             snapshotHandle whose volumeSnapshotRef names it",
            content.name()
        );
        let binding = json!({"spec": {"volumeSnapshotRef": {"uid": snapshot.uid()}}});
        Ok(Write::add_finalizers(snapshot, &SNAPSHOT_FINALIZERS)
            .or_else(|| is_reserved.then(|| Write::patch(&*content, binding)))
            .or_else(|| self.copy_status(snapshot, &content)))
    }

    /// Returns whether this controller is responsible for a VolumeSnapshot that has no content.
    fn is_ours(&self, snapshot: &Snapshot) -> bool {
        // Its claim may be gone, or its name may now be that of a local volume's claim.
        if snapshot.is_in_group() {
            return false;
        }
        self.class(snapshot).is_some_and(|class| class.driver == PROVISIONER)
            || self.claim(snapshot).is_some_and(|claim| self.claims.bound_volume(&claim).is_some())
            || self.has_no_other_driver(snapshot)
    }

    /// Returns whether no other CSI driver could be responsible: the VolumeSnapshot has no class,
    /// its claim has no volume, and all classes are ours.
    fn has_no_other_driver(&self, snapshot: &Snapshot) -> bool {
        snapshot.claim().is_some()
            && snapshot.class().is_none()
            && self.claim(snapshot).is_none_or(|claim| named_volume(&claim).is_none())
            && self.classes.list().iter().all(|class| class.driver == PROVISIONER)
    }

    fn class(&self, snapshot: &Snapshot) -> Option<Arc<Class>> {
        self.classes.get(&ObjectKey::new("", snapshot.class()?))
    }

    fn claim(&self, snapshot: &Snapshot) -> Option<Arc<PersistentVolumeClaim>> {
        self.claims.all.get(&ObjectKey::new(snapshot.namespace(), snapshot.claim()?))
    }

    fn create_content(&self, snapshot: &Snapshot) -> Result<Write> {
        // A VolumeSnapshot that has lost its content must not be taken again, with newer data.
        let Some(name) = snapshot.claim().filter(|_| snapshot.status["creationTime"].is_null())
        else {
            bail!("the VolumeSnapshotContent {} does not exist", snapshot.content());
        };
        let claim =
            self.claim(snapshot).with_context(|| format!("the claim {name} does not exist"))?;
        let volume = self.claims.bound_volume(&claim);
        let volume =
            volume.with_context(|| format!("the claim {name} is not bound to a local volume"))?;
        let Some(class_name) = snapshot.class() else { return self.set_default_class(snapshot) };
        let class = self.class(snapshot).filter(|class| class.driver == PROVISIONER).with_context(
            || {
                format!(
                    "there is no VolumeSnapshotClass {class_name} with the driver {PROVISIONER}"
                )
            },
        )?;
        if let Some(key) = class.parameters.as_object().and_then(|all| all.keys().next()) {
            bail!("the parameter {key} is not supported. Remove it from the class {class_name}");
        }
        if let Some(write) = Write::add_finalizers(&*claim, &[CLAIM_FINALIZER]) {
            ensure!(!claim.is_deleting(), "the claim {name} is being deleted");
            return Ok(write);
        }
        let handle = format!("{}/{}", data_node(&volume).unwrap_or_default(), volume.name());
        let spec = json!({
            "deletionPolicy": class.deletion_policy,
            "driver": PROVISIONER,
            "source": {"volumeHandle": handle},
            "sourceVolumeMode": volume_mode(&volume),
            "volumeSnapshotClassName": class_name,
            "volumeSnapshotRef": {
                "apiVersion": Snapshot::api_version(),
                "kind": Snapshot::KIND,
                "namespace": snapshot.namespace(),
                "name": snapshot.name(),
                "uid": snapshot.uid(),
            },
        });
        let mut content = Content { spec, ..Content::default() };
        content.metadata.name = Some(snapshot.content());
        content.metadata.finalizers = Some(vec![CONTENT_FINALIZER.to_owned()]);
        Ok(Write::create(&content))
    }

    fn set_default_class(&self, snapshot: &Snapshot) -> Result<Write> {
        let mut classes = self.classes.list();
        classes.retain(|class| {
            class.driver == PROVISIONER && annotation(&**class, DEFAULT_CLASS) == Some("true")
        });
        let [class] = classes.as_slice() else {
            bail!(
                "the driver has {} default VolumeSnapshotClasses. Set volumeSnapshotClassName, or \
                 annotate one class with {DEFAULT_CLASS}=true",
                classes.len()
            );
        };
        Ok(Write::patch(snapshot, json!({"spec": {"volumeSnapshotClassName": class.name()}})))
    }

    fn copy_status(&self, snapshot: &Snapshot, content: &Content) -> Option<Write> {
        let created = content.status["creationTime"].as_i64();
        let created = created.and_then(|nanos| Timestamp::from_nanosecond(nanos.into()).ok());
        let size = content.status["restoreSize"].as_i64().map(Quantity::from_bytes);
        let mut status = json!({
            "boundVolumeSnapshotContentName": content.name(),
            "readyToUse": content.is_ready(),
        });
        for (field, value) in [
            ("creationTime", created.map(meta::time)),
            ("restoreSize", size.map(|size| size.to_string())),
        ] {
            if snapshot.status[field].is_null() {
                status[field] = json!(value);
            }
        }
        // If the class was deleted, the error is left alone, because upstream's controller would
        // keep writing it.
        if snapshot.class().is_none() || self.class(snapshot).is_some() {
            status["error"] = content.status["error"].clone();
        }
        let is_equal =
            status.as_object()?.iter().all(|(key, new)| snapshot.status[key.as_str()] == *new);
        (!is_equal).then(|| Write::patch(snapshot, json!({ "status": status })))
    }

    /// Returns the next write for a VolumeSnapshot that is being deleted, or `None` if none is left
    /// or a claim still waits for its data. The object is deleted before its file, so that a node
    /// that is down does not block the deletion of a namespace.
    fn finish_deletion(&self, snapshot: &Snapshot, content: Option<&Content>) -> Option<Write> {
        if content.is_some_and(|content| content.is_ready() && !self.readers(content).is_empty()) {
            return None;
        }
        let content = content.filter(|content| !content.is_retained() && !content.is_deleting());
        content
            .map(Write::delete)
            .or_else(|| self.release_claim(&*self.claim(snapshot)?))
            .or_else(|| Write::remove_finalizers(snapshot, &SNAPSHOT_FINALIZERS))
    }

    fn readers(&self, content: &Content) -> Vec<Arc<PersistentVolumeClaim>> {
        let snapshot = content.snapshot();
        self.claims.waiting_for(&snapshot.namespace, DataSource::Snapshot(&snapshot.name))
    }

    fn release_claim(&self, claim: &PersistentVolumeClaim) -> Option<Write> {
        let write = Write::remove_finalizers(claim, &[CLAIM_FINALIZER])?;
        self.claims.bound_volume(claim)?;
        let is_needed = self.snapshots.namespace(claim.namespace()).iter().any(|snapshot| {
            snapshot.claim() == Some(claim.name())
                && snapshot.status["readyToUse"] != true
                && !snapshot.is_deleting()
        });
        (!is_needed).then_some(write)
    }

    fn plan_content(&self, content: &Arc<Content>) -> Option<Step> {
        let snapshot = self.snapshots.get(&content.snapshot());
        let snapshot = snapshot.filter(|snapshot| content.is_bound_to(snapshot));
        if content.is_deleting() {
            return self.release_content(content, snapshot.as_deref());
        }
        if let Some(write) = Write::add_finalizers(&**content, &[CONTENT_FINALIZER]) {
            return Some(Step::Write(write));
        }
        if content.is_ready() {
            return None;
        }
        let Some((node, volume)) = content.volume() else {
            return Some(Step::Take(content.clone()));
        };
        let volume = self.claims.volume(volume).filter(|volume| data_node(volume) == Some(node));
        let (Some(snapshot), Some(volume)) = (snapshot, volume) else {
            // If the volume has moved, the VolumeSnapshot gets a new content for its new node.
            return Some(Step::Write(Write::delete(&**content)));
        };
        (is_protected(&snapshot) && !snapshot.is_deleting() && has_image(&volume))
            .then(|| Step::Take(content.clone()))
    }

    fn release_content(&self, content: &Arc<Content>, snapshot: Option<&Snapshot>) -> Option<Step> {
        let release = Write::remove_finalizers(&**content, &[CONTENT_FINALIZER])?;
        let is_replaced = content.volume().is_some() && !content.is_ready();
        // The content stays until the VolumeSnapshot's finalizers are removed, because it may be
        // the only sign that the VolumeSnapshot is ours.
        if snapshot.is_some_and(|snapshot| {
            is_protected(snapshot) && (snapshot.is_deleting() || !is_replaced)
        }) {
            return None;
        }
        let Some((node, name)) = content.file().ok().filter(|_| !content.is_retained()) else {
            return Some(Step::Write(release));
        };
        // The file stays while it is being read. The VolumeSnapshot's finalizers do not ensure
        // this, because upstream's controller removes them once a claim is bound, which is before
        // the copy.
        let source = Source::Snapshot { node: node.to_owned(), name: name.to_owned() };
        let is_read = self.readers(content).iter().any(|claim| named_volume(claim).is_some())
            || self.claims.volumes.list().iter().any(|volume| awaits(volume, &source));
        (!is_read).then(|| Step::Remove(content.clone()))
    }
}

fn is_protected(snapshot: &Snapshot) -> bool {
    SNAPSHOT_FINALIZERS.iter().any(|name| has_finalizer(snapshot, name))
}

/// Returns the status patch that marks a content as ready, with a file of `size` bytes.
pub(super) fn taken(content: &Content, size: u64, now: Timestamp) -> Result<Write> {
    let (node, name) = content.file()?;
    let status = json!({
        "snapshotHandle": format!("{node}/{name}"),
        "creationTime": i64::try_from(now.as_nanosecond())?,
        "restoreSize": i64::try_from(size)?,
        "readyToUse": true,
        "error": null,
    });
    Ok(Write::patch(content, json!({ "status": status })))
}

/// Returns the write that records an error in the `status` of a VolumeSnapshot or content. Returns
/// `None` if the status already has this error, or has one from upstream's controller, which would
/// write it again.
pub(super) fn failed<T: Object>(
    object: &T,
    status: &Value,
    why: &str,
    now: Timestamp,
) -> Option<Write> {
    let message = format!("{PROVISIONER}: {why}");
    let former = status["error"]["message"].as_str();
    former.is_none_or(|former| former.starts_with(PROVISIONER) && former != message).then(|| {
        let error = json!({"message": message, "time": meta::time(now)});
        Write::patch(object, json!({"status": {"readyToUse": false, "error": error}}))
    })
}
