//! Executes plans on the fake API server's objects, and updates a cluster cache at once.
//!
//! It panics if a write violates its preconditions, which cannot happen while the plans are the
//! only writes.

use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use kontiki_api::Object;
use kontiki_fake_api::{LogEntry, key_of};
use kontiki_json::{Value, json};

use super::{api::Objects, moment, now, parse};
use crate::{
    action::{Action, Plan, Target, Versions, Write},
    cluster_cache::{
        Cached, ClusterCache, Key, Kind, KindVisitor, Moment, Observed, PartialObjectMetadata,
    },
};

/// The API server and its cache.
pub(crate) struct Fake {
    pub(crate) cache: ClusterCache,
    pub(crate) now: Timestamp,
    /// How far the time of day was set forward.
    pub(crate) clock_step: SignedDuration,
    objects: Objects,
}

impl Fake {
    /// Starts with the objects of a text.
    pub(crate) fn new(text: &str) -> Fake {
        let cache = ClusterCache::default();
        let mut fake = Fake {
            cache,
            now: now(),
            clock_step: SignedDuration::ZERO,
            objects: Objects::default(),
        };
        for kind in Kind::ALL {
            fake.cache.set_revision_seen(*kind, Box::new(|| u64::MAX));
        }
        for line in text.lines().map(str::trim).filter(|line| !line.is_empty()) {
            let (kind, object) = parse::line(line);
            // A Lease was seen when it was renewed, a Node when it was created.
            let renewed: Option<Timestamp> =
                object["spec"]["renewTime"].as_str().and_then(|text| text.parse().ok());
            let created: Option<Timestamp> =
                object["metadata"]["creationTimestamp"].as_str().and_then(|t| t.parse().ok());
            fake.now = renewed.or(created.filter(|_| kind == Kind::Node)).unwrap_or(now());
            let mut first = object.clone();
            if first["spec"]["taints"].take().is_array() {
                // Its taints were added now.
                fake.put(kind, first);
                fake.now = now();
            }
            fake.put(kind, object);
            fake.now = now();
        }
        fake
    }

    /// The current time by both clocks.
    pub(crate) fn moment(&self) -> Moment {
        Moment { time: self.now + self.clock_step, ..moment(self.now) }
    }

    pub(crate) fn get(&self, kind: Kind, key: &Key) -> Option<&Value> {
        self.objects.get(kind, key)
    }

    /// All objects of a kind.
    pub(crate) fn list(&self, kind: Kind) -> Vec<Value> {
        self.objects.list(kind, "")
    }

    pub(crate) fn put(&mut self, kind: Kind, object: Value) {
        self.objects.put(kind, object);
        self.update_cache();
    }

    /// Stores the object that a line describes.
    pub(crate) fn add(&mut self, line: &str) {
        let (kind, object) = parse::line(line);
        self.put(kind, object);
    }

    /// Adds an object that cannot be decoded to the cache.
    pub(crate) fn put_undecodable(&mut self, kind: Kind, object: Value) {
        self.cache.upsert_unreadable(kind, &key_of(&object), Arc::new(object));
    }

    pub(crate) fn remove(&mut self, kind: Kind, key: &Key) {
        self.objects.remove(kind, key);
        self.update_cache();
    }

    /// Applies new changes to the cache.
    fn update_cache(&mut self) {
        for entry in self.objects.take_log() {
            let LogEntry { kind, event, object, .. } = entry;
            let object = (event != "DELETED").then_some(&object).ok_or(key_of(&object));
            let now = self.moment();
            kind.visit(&mut Update { cache: &mut self.cache, object, now });
        }
    }

    /// Executes a plan, calling `check` after each action.
    pub(crate) fn apply(&mut self, plan: Plan, mut check: impl FnMut(&Fake)) {
        let mut versions = Versions::default();
        for mut action in plan.steps.into_iter().flat_map(|step| step.actions) {
            versions.apply_to(&mut action);
            let uid = action.write.target().map(|target| target.uid.clone());
            self.execute(action);
            versions.add(uid.as_deref(), self.objects.revision());
            self.update_cache();
            check(self);
        }
    }

    fn execute(&mut self, action: Action) {
        let kind = action.kind().expect("a cached kind");
        let now = self.now;
        let key = |target: &Target| Key::new(target.namespace.as_str(), target.name.as_str());
        let text = format!("{action:?}");
        let result = match action.write {
            Write::Create { object, .. } => self.objects.create(kind, object, now),
            Write::Patch { target, subresource, mut patch } => {
                assert!(
                    subresource.is_some() || patch.get("status").is_none(),
                    "a status is written by a subresource only"
                );
                patch["metadata"]["uid"] = json!(target.uid);
                if !target.resource_version.is_empty() {
                    patch["metadata"]["resourceVersion"] = json!(target.resource_version);
                }
                self.objects.patch(kind, &key(&target), &patch)
            }
            Write::Apply { target, fields, .. } => self.objects.patch(kind, &key(&target), &fields),
            Write::Finalize { target, object } => {
                self.objects.finalize(kind, &key(&target), object)
            }
            Write::Delete { target, grace_seconds, propagation } => {
                let mut options = json!({ "preconditions": { "uid": target.uid } });
                if let Some(seconds) = grace_seconds {
                    options["gracePeriodSeconds"] = json!(seconds);
                }
                if let Some(propagation) = propagation {
                    options["propagationPolicy"] = json!(format!("{propagation:?}"));
                }
                self.objects.delete(kind, &key(&target), &options, now)
            }
            Write::DeleteCollection { namespace, .. } => {
                for object in self.objects.list(kind, &namespace) {
                    let deleted = self.objects.delete(kind, &key_of(&object), &json!({}), now);
                    deleted.expect("just listed");
                }
                Ok(Value::Null)
            }
        };
        if let Err(error) = result {
            panic!("{error:?}: {text}");
        }
    }
}

/// Updates the cache as the informers do.
struct Update<'a> {
    cache: &'a mut ClusterCache,
    /// The object, or the key of a deleted one.
    object: Result<&'a Value, Key>,
    now: Moment,
}

impl KindVisitor for Update<'_> {
    fn object<T: Cached>(&mut self) {
        match &self.object {
            Ok(object) => {
                let observed: Observed<T> =
                    Observed::read(object).unwrap_or_else(|error| panic!("{error}: {object}"));
                self.cache.observe(&key_of(object), Some(&observed), self.now);
            }
            Err(key) => self.cache.observe::<T>(key, None, self.now),
        }
    }

    fn metadata(&mut self, kind: Kind) {
        match &self.object {
            Ok(object) => {
                let observed = PartialObjectMetadata::read(object).expect("valid metadata");
                self.cache.upsert_metadata(kind, &key_of(object), &observed.0);
            }
            Err(key) => drop(self.cache.graph.remove(kind, key)),
        }
    }
}
