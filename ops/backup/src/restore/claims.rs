//! Restores claims. A pre-bound PersistentVolume is created first, and then the claim.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use kontiki_api::{
    Object,
    k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod},
    local_volumes::volume_name,
    meta,
    replicated_volumes::{RECORD, REPLICATE},
};
use kontiki_client::{DeleteOptions, ListOptions, ObjectKey, Patch};
use kontiki_command::{
    object::{items, text},
    output::Output,
    session::Accept,
};
use kontiki_json::{Value, json};
use kontiki_transfer::state::{Entry, OPT_OUT, RESTORED_FROM, SOURCE, Saved, Source};
use kontiki_volumes::objects::{annotation, data_node, new_volume, raise_capacity};

use super::{
    Restored, binding,
    contents::BackupContents,
    plan,
    volumes::{self, Storage},
    writer::Writer,
};

const DELETION_MAX: Duration = Duration::from_secs(60);
const DELETION_POLL: Duration = Duration::from_millis(100);

pub(super) struct Claims<'a> {
    writer: &'a Writer<'a>,
    contents: &'a BackupContents,
    pub(super) restored: Restored,
}

impl<'a> Claims<'a> {
    pub(super) fn new(writer: &'a Writer<'a>, contents: &'a BackupContents) -> Claims<'a> {
        Claims { writer, contents, restored: Restored::default() }
    }

    /// Restores a claim and returns a description of the action taken.
    pub(super) async fn restore(&mut self, saved: &Value) -> Result<String> {
        let writer = self.writer;
        let mut claim = writer.new_object(saved).await?;
        let mut live = writer.find(&claim).await?;
        let is_leaving = live.as_ref().is_some_and(meta::is_deleting);
        ensure!(!is_leaving, "it is being deleted; stop its pods, and wait until it is gone");
        let data = match (self.contents.data_of(saved), &live) {
            (None, None) => return self.restore_without_data(saved, claim).await,
            (None, Some(live)) => return self.keep_without_data(saved, live),
            (Some(data), Some(live)) if !writer.options.overwrite => {
                return self.keep(saved, live, data).await;
            }
            (Some(data), _) => data,
        };
        let done = writer.done(if live.is_some() { "replaced" } else { "created" });
        if let Some(live) = &live {
            self.check_unused(live).await?;
        }
        writer.check(&claim).await?;
        let storage = Storage::read(writer.session).await?;
        warn_of_retained_volume(&storage, saved);
        let node = self.choose_node(&storage, saved)?;
        let outcome = format!("{done} {}", volumes::describe(node.name(), data));
        if writer.options.dry_run {
            return Ok(outcome);
        }
        // An unbound claim would bind the new volume, which would then be deleted with that claim.
        if let Some(unbound) = live.take_if(|live| live["status"]["phase"] == "Pending") {
            self.delete(&unbound).await?;
        }
        let volume = self.reserve(&storage, saved, node, data).await?;
        claim["spec"]["volumeName"] = volume.as_str().into();
        if let Some(live) = &live {
            // The present data stays until the backup has proved readable.
            volumes::wait_for_data(writer.session, &volume).await?;
            self.check_unused(live).await?;
            self.replace(live, &claim).await?;
        } else {
            writer.write(&claim).await?;
        }
        self.restored.filling.push(volume);
        Ok(outcome)
    }

    /// Replaces a claim. The old volume is retained until the new claim exists, because a quota can
    /// reject the new claim after the old claim is gone.
    async fn replace(&self, live: &Value, claim: &Value) -> Result<()> {
        let session = self.writer.session;
        let name = text(&live["spec"]["volumeName"]);
        let path = format!("/api/v1/persistentvolumes/{name}");
        let is_reclaimed = session.find(&path).await?.is_some_and(|volume| {
            volume["spec"]["claimRef"]["uid"] == meta::uid(live)
                && volume["spec"]["persistentVolumeReclaimPolicy"] == "Delete"
        });
        let set_policy = async |policy: &str| {
            if is_reclaimed {
                let patch =
                    Patch::Merge(json!({"spec": {"persistentVolumeReclaimPolicy": policy}}));
                session.client.patch::<PersistentVolume>(&ObjectKey::new("", name), patch).await?;
            }
            anyhow::Ok(())
        };
        set_policy("Retain").await?;
        let kept = || format!("the former claim is deleted, and its volume {name} is retained");
        self.delete(live).await?;
        self.writer.create_when_counted(claim).await.with_context(kept)?;
        set_policy("Delete").await
    }

    /// Keeps an existing claim if it is the claim in the backup, or its volume is filled from that
    /// backup. Fails otherwise, because a claim that a controller has recreated after a deletion is
    /// empty.
    async fn keep(&mut self, saved: &Value, live: &Value, data: &Saved) -> Result<String> {
        let name = text(&live["spec"]["volumeName"]);
        let mut volume = None;
        if !name.is_empty() {
            volume = self.writer.session.client.find::<PersistentVolume>("", name).await?;
        }
        let source = |key: &str| volumes::source(volume.as_ref()?, key);
        let is_same = is_same_claim(saved, live);
        if source(SOURCE).is_some_and(|awaited| is_same || awaited == *data) {
            self.restored.filling.push(name.to_owned());
            return Ok("exists, and waits for its data".to_owned());
        }
        ensure!(
            is_same || source(RESTORED_FROM).as_ref() == Some(data),
            "it is another claim than the one in the backup, and lacks that data. Stop its pods and \
             give --overwrite to replace it, or leave it out with --only"
        );
        volume.iter().for_each(volumes::warn_of_lost_data);
        self.restored.kept.push(meta::name(saved).to_owned());
        Ok("exists; --overwrite replaces its data".to_owned())
    }

    fn keep_without_data(&mut self, saved: &Value, live: &Value) -> Result<String> {
        let node = self.former_node(saved);
        let is_own = |entry: &Entry| saved["spec"]["volumeName"] == entry.volume.as_str();
        // A claim that is excluded from backups has no entry, and is not expected to have data.
        let should_have_data = self.contents.claims.iter().any(is_own)
            || self.contents.has_lost_catalog && node.is_some();
        if self.writer.options.overwrite && should_have_data {
            ensure!(
                self.may_be_empty(saved),
                "its data cannot be replaced, because it was not saved or the backup has lost its \
                 catalog; name another backup, or give --allow-empty to keep the present data"
            );
        }
        ensure!(
            is_same_claim(saved, live) || self.may_be_empty(saved),
            "it is another claim than the one in the backup, which has no data for it. Delete it to \
             get a retained volume back, name another backup, or give --allow-empty to keep it"
        );
        self.restored.kept.push(meta::name(saved).to_owned());
        Ok("exists, and the backup has no data for it".to_owned())
    }

    /// Returns the node that had the claim's data when the backup was taken.
    fn former_node(&self, saved: &Value) -> Option<String> {
        let volume = PersistentVolume::read(self.contents.volume_of(saved)?).ok()?;
        data_node(&volume).map(str::to_owned)
    }

    fn may_be_empty(&self, saved: &Value) -> bool {
        self.writer.options.allow_empty
            || self.contents.volume_of(saved).is_none()
            || meta::annotation(saved, OPT_OUT) == Some("false")
    }

    async fn restore_without_data(&self, saved: &Value, mut claim: Value) -> Result<String> {
        let Writer { session, .. } = self.writer;
        // A clone that was not provisioned yet is cloned again from its restored source claim.
        let source = &saved["spec"]["dataSource"];
        if saved["spec"]["volumeName"].is_null() && source["kind"] == plan::CLAIM {
            claim["spec"]["dataSource"] = source.clone();
            self.writer.write(&claim).await?;
            return Ok(format!(
                "{} as a clone of {}",
                self.writer.done("created"),
                text(&source["name"])
            ));
        }
        let volumes = session.get("/api/v1/persistentvolumes", Accept::Json).await?;
        let claims = session.get("/api/v1/persistentvolumeclaims", Accept::Json).await?;
        let volume = self.contents.volume_of(saved).ok_or("it had no volume").and_then(|former| {
            binding::rebind(former, &claim, items(&volumes["items"]), items(&claims["items"]))
        });
        let outcome = match volume {
            Ok(mut volume) => {
                // List items may lack `apiVersion` and `kind`.
                volume["apiVersion"] = "v1".into();
                volume["kind"] = "PersistentVolume".into();
                claim["spec"]["volumeName"] = meta::name(&volume).into();
                self.writer.check(&claim).await?;
                self.writer.write(&volume).await?;
                format!("with the present data of its volume {}", meta::name(&volume))
            }
            Err(why) => {
                let why = format!("the backup has no data for it, and {why}");
                ensure!(
                    self.may_be_empty(saved),
                    "{why}; name another backup, or give --allow-empty"
                );
                format!("empty: {why}")
            }
        };
        self.writer.write(&claim).await?;
        Ok(format!("{} {outcome}", self.writer.done("created")))
    }

    /// Chooses the node for a claim's volume. Claims that shared a node stay together, since a pod
    /// may need several of them.
    fn choose_node<'s>(&self, storage: &'s Storage, saved: &Value) -> Result<&'s Node> {
        let former = self.former_node(saved);
        let group = self
            .contents
            .objects_of_kind(plan::CLAIM)
            .filter(|claim| self.former_node(claim) == former);
        let group: Vec<&str> = group.map(meta::name).collect();
        let pods = self.contents.objects_of_kind("Pod").filter_map(|pod| Pod::read(pod).ok());
        let pods: Vec<Pod> =
            pods.filter(|pod| group.iter().any(|claim| volumes::uses(pod, claim))).collect();
        let placed = storage.own_volumes().filter(|volume| {
            let (namespace, claim) = volumes::claim_of(volume).unwrap_or_default();
            namespace == self.writer.namespace && group.contains(&claim) && !volume.is_deleting()
        });
        let newest = placed
            .max_by_key(|volume| volume.metadata.creation_timestamp.as_ref().map(|time| time.0));
        let preferred = newest.and_then(data_node).or(former.as_deref()).unwrap_or_default();
        storage.choose(self.writer.options.node.as_deref(), preferred, &pods)
    }

    /// Creates the pre-bound volume, or reuses a matching volume from an interrupted run. Returns
    /// its name.
    async fn reserve(
        &self,
        storage: &Storage,
        saved: &Value,
        node: &Node,
        data: &Saved,
    ) -> Result<String> {
        let client = &self.writer.session.client;
        let namespace = self.writer.namespace;
        for volume in storage.own_volumes() {
            let Some(source) = volumes::source(volume, RESTORED_FROM) else { continue };
            let is_left = volumes::claim_of(volume) == Some((namespace, meta::name(saved)))
                && volume.to_value()["spec"]["claimRef"]["uid"].is_null()
                && !volume.is_deleting();
            if is_left && source == *data && data_node(volume) == Some(node.name()) {
                return Ok(volume.name().to_owned());
            }
            // Only a leftover volume that still waits for its data is deleted. A filled volume may
            // have been used and then unbound by hand.
            if is_left && annotation(volume, SOURCE).is_some() {
                let resource_version = volume.metadata.resource_version.clone();
                let options = DeleteOptions { resource_version, ..DeleteOptions::default() };
                client
                    .delete::<PersistentVolume>(&ObjectKey::from_object(volume), &options)
                    .await?;
            }
        }
        let former = self.contents.volume_of(saved);
        let policy = former
            .map_or("Delete", |volume| text(&volume["spec"]["persistentVolumeReclaimPolicy"]));
        let claim = PersistentVolumeClaim::read(&plan::new_object(saved, namespace))?;
        let name = volume_name(&hex::encode(rand::random::<[u8; 16]>()));
        let source = Source::Backup(data.clone());
        let mut volume = new_volume(&name, &claim, node, policy, &source)?;
        // An adopted volume can be larger than its claim's request.
        raise_capacity(&mut volume, data.size)?;
        let annotations = volume.metadata.annotations.get_or_insert_default();
        annotations.insert(RESTORED_FROM.to_owned(), serde_json::to_string(&source)?);
        let has_copies = |key| former.is_some_and(|former| meta::annotation(former, key).is_some());
        if has_copies(RECORD) || has_copies(REPLICATE) {
            storage.replicate_if_possible(&mut volume, node);
        }
        client.create(&volume).await?;
        Ok(name)
    }

    async fn check_unused(&self, claim: &Value) -> Result<()> {
        let options = ListOptions::namespace(self.writer.namespace);
        let pods = self.writer.session.client.list::<Pod>(&options).await?.items;
        match pods.iter().find(|pod| volumes::uses(pod, meta::name(claim))) {
            Some(pod) => bail!("the pod {} uses it; stop that pod, or give --to", pod.name()),
            None => Ok(()),
        }
    }

    async fn delete(&self, claim: &Value) -> Result<()> {
        let key = ObjectKey::new(self.writer.namespace, meta::name(claim));
        let uid = meta::uid(claim);
        let options = DeleteOptions { uid: Some(uid.to_owned()), ..DeleteOptions::default() };
        self.writer.session.client.delete::<PersistentVolumeClaim>(&key, &options).await?;
        let gone = async {
            while self.writer.find(claim).await?.is_some_and(|live| meta::uid(&live) == uid) {
                tokio::time::sleep(DELETION_POLL).await;
            }
            anyhow::Ok(())
        };
        let outcome = tokio::time::timeout(DELETION_MAX, gone).await;
        outcome.context(
            "the existing claim is still being deleted; `kontiki why` says what holds it",
        )?
    }
}

/// Names the claim's former volume if it has outlived the claim, because it has the writes since
/// the backup.
fn warn_of_retained_volume(storage: &Storage, saved: &Value) {
    let name = text(&saved["spec"]["volumeName"]);
    let Some(volume) = storage.own_volumes().find(|volume| volume.name() == name) else { return };
    let volume = volume.to_value();
    if volume["spec"]["persistentVolumeReclaimPolicy"] == "Retain"
        && volume["status"]["phase"] != "Bound"
        && !meta::is_deleting(&volume)
    {
        Output.note(&format!(
            "Warning: the claim {} gets the backup's data, but its retained volume {name} may have \
             newer data. To use that volume, remove its claimRef and name it in a claim's volumeName.",
            meta::name(saved)
        ));
    }
}

/// Whether a live claim is the claim in the backup, or has the same volume.
fn is_same_claim(saved: &Value, live: &Value) -> bool {
    let volume = &live["spec"]["volumeName"];
    meta::uid(saved) == meta::uid(live)
        || (!volume.is_null() && *volume == saved["spec"]["volumeName"])
}
