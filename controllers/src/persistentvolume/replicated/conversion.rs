//! Turns a local volume into a replicated one. Its node then takes the image as the first copy.
//!
//! Clones and restores of replicated volumes are filled as local ones, and then go this way too.

use kontiki_api::{
    Object,
    local_volumes::{
        DIRECTORY_ANNOTATION, FINALIZER, MOVE, NODE_LABEL, PROVISIONED_BY, READY_ANNOTATION,
        SOURCE, volume_path,
    },
    replicated_volumes::{PROVISIONER, RECORD, REPLICATE, copy_key, room},
};
use kontiki_json::json;
use kontiki_replication::{OF_CLONE, Settings, Side, StoredRecord};

use super::{
    nodes::{self, Promised, Wanted},
    placement::NO_DIRECTORY,
    settings,
    users::pods_of,
};
use crate::{
    Options, VersionGate,
    action::{Action, Context, EventNote, Plan},
    cluster_cache::{Change, ClusterCache, Key, PersistentVolume},
    controller::{Controller, Keys},
    persistentvolume::local,
};

/// The controller that converts. Its keys are volumes.
pub(crate) struct Converter {
    pub(super) gate: VersionGate,
    pub(super) generation: u64,
}

impl Converter {
    pub(crate) fn new(options: &Options) -> Converter {
        Converter { gate: options.replicated_volumes_gate.clone(), generation: options.generation }
    }

    /// Returns the volume with its two copies, or why it can have none.
    fn converted(
        &self,
        cache: &ClusterCache,
        volume: &PersistentVolume,
        context: Context<'_>,
    ) -> Result<PersistentVolume, String> {
        if volume.annotation(READY_ANNOTATION).is_none() {
            return Err("its node has not made it yet".to_owned());
        }
        if !self.gate.is_open() {
            return Err("replicated volumes need cluster version 6; see kontiki upgrade".to_owned());
        }
        let name = local::node(volume).unwrap_or_default();
        let first = cache.nodes.get(&Key::new("", name)).map(|node| &**node);
        let first = first.filter(|node| room(*node).is_some());
        let first = first.ok_or_else(|| format!("its node {name} can hold no copy"))?;
        let directory = first.annotation(DIRECTORY_ANNOTATION).unwrap_or_default();
        if volume.spec()["local"]["path"] != volume_path(directory, volume.name()).as_str() {
            return Err(format!("its image is outside of the data folder of {name}"));
        }
        let pod = pods_of(cache, volume).min_by_key(|pod| pod.uid());
        let size = nodes::bytes(volume.capacity());
        // The image may be sparse, and there is no way back if its blocks cannot be reserved.
        // A new clone has no data of its own to lose, and the scheduler has found room for it.
        let has_room = Promised::new(cache, context.now).leaves_room(first, size);
        if !has_room && volume.annotation(REPLICATE) != Some(OF_CLONE) {
            return Err(format!("its node {name} needs as much free room as the volume is large"));
        }
        let wanted = Wanted { first, pod, owner: volume.uid(), size, replaced: None };
        let second = nodes::choose(cache, &wanted, context.now).ok_or(nodes::NONE)?;
        let class = cache.storage_classes.get(&Key::new("", volume.class()));
        let class = class.filter(|class| class.provisioner() == PROVISIONER);
        let settings = class.map_or(Ok(Settings::default()), |class| settings::read(class))?;

        let mut stored = StoredRecord { settings, ..StoredRecord::new(self.generation) };
        stored.record.pair = nodes::new_pair(context, 0);
        stored.is_formatted = true;
        let mut updated = volume.clone();
        updated.annotate(PROVISIONED_BY, PROVISIONER);
        updated.annotate(RECORD, &stored.encode_next());
        let spec = updated.field_mut("spec");
        spec["local"]["path"] = json!(volume_path(NO_DIRECTORY, volume.name()));
        spec["nodeAffinity"] = local::affinity(&[first, second]);
        let metadata = updated.metadata_mut();
        let annotations = metadata.annotations.get_or_insert_default();
        annotations.retain(|key, _| key != REPLICATE && key != READY_ANNOTATION);
        let labels = metadata.labels.get_or_insert_default();
        labels.remove(NODE_LABEL);
        let finalizers = metadata.finalizers.get_or_insert_default();
        finalizers.retain(|finalizer| finalizer != FINALIZER);
        for (node, side) in [(first, Side::First), (second, Side::Second)] {
            labels.insert(copy_key(node.name()), side.label().to_owned());
            finalizers.push(copy_key(node.name()));
        }
        Ok(updated)
    }
}

fn is_asked(volume: &PersistentVolume) -> bool {
    volume.annotation(REPLICATE).is_some() && local::node(volume).is_some() && !volume.is_deleting()
}

impl Controller for Converter {
    fn name(&self) -> &'static str {
        super::NAME
    }

    fn queue_name(&self) -> &'static str {
        "replicated_conversions"
    }

    /// Keys that are planned together would count on the same room.
    fn workers(&self) -> usize {
        1
    }

    fn wake(&self, cache: &ClusterCache, change: &Change<'_>, keys: &mut Keys) {
        match change {
            Change::PersistentVolume(delta) => {
                keys.extend(delta.new.filter(|volume| is_asked(volume)).map(Key::from_object));
            }
            Change::Node(delta) if delta.old.map(nodes::offer) != delta.new.map(nodes::offer) => {
                self.all(cache, keys);
            }
            _ => {}
        }
    }

    fn all(&self, cache: &ClusterCache, keys: &mut Keys) {
        let volumes = cache.persistent_volumes.iter().filter(|volume| is_asked(volume));
        keys.extend(volumes.map(|volume| Key::from_object(&**volume)));
    }

    fn plan(&self, cache: &ClusterCache, key: &Key, context: Context<'_>) -> Plan {
        let volume = cache.persistent_volumes.get(key).map(|volume| &**volume);
        let Some(volume) = volume.filter(|volume| is_asked(volume)) else {
            return Plan::nothing("it is not to be replicated");
        };
        if volume.annotation(SOURCE).or(volume.annotation(MOVE)).is_some() {
            return Plan::nothing("it waits for its data");
        }
        let later = Context { now: nodes::all_reported(context.now), ..context };
        let promised = Promised::new(cache, context.now);
        let mut plan = Plan::default();
        match self.converted(cache, volume, context) {
            Ok(updated) => {
                let note = EventNote::normal(volume, "Replicated", "The volume gets a second copy");
                plan.then(Action::update(volume, &updated).map(|action| action.note(note)));
            }
            Err(_) if self.converted(cache, volume, later).is_ok() => {
                plan.recheck(promised.recheck_after());
            }
            Err(reason) => {
                let claim = volume.claim_ref().map(|claim| claim.key());
                if let Some(claim) = claim.and_then(|key| cache.persistent_volume_claims.get(&key))
                {
                    let message = format!(
                        "The volume cannot be replicated: {reason}. New pods wait; to keep it \
                         local, remove the annotation {REPLICATE} of {}",
                        volume.name()
                    );
                    plan.notes.push(EventNote::warning(&**claim, "NotReplicated", message));
                }
                // `kontiki volume replicate` prints this message as the reason.
                plan.notes.push(EventNote::warning(volume, "NotReplicated", reason));
                plan.recheck(promised.recheck_after());
            }
        }
        plan
    }
}
