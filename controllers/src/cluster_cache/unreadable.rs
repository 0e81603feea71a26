//! Objects that exist and cannot be decoded.
//!
//! They are in the graph, so that their dependents are not collected, but in no table. A controller
//! that acts because an object does not exist has to look here as well.

use std::{collections::BTreeMap, sync::Arc};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kontiki_api::typed;
use kontiki_json::Value;

use super::{Key, Kind};

/// The objects as JSON.
#[derive(Default)]
pub struct Unreadable {
    objects: BTreeMap<(Kind, Key), Arc<Value>>,
}

impl Unreadable {
    /// Whether this object cannot be decoded.
    pub fn contains(&self, kind: Kind, key: &Key) -> bool {
        !self.objects.is_empty() && self.objects.contains_key(&(kind, key.clone()))
    }

    /// The objects of one kind.
    pub fn by_kind(&self, kind: Kind) -> impl Iterator<Item = (&Key, &Value)> {
        let objects = self.objects.range((kind, Key::default())..);
        objects.take_while(move |((other, _), _)| *other == kind).map(|((_, key), o)| (key, &**o))
    }

    pub(super) fn insert(&mut self, kind: Kind, key: &Key, object: Arc<Value>) {
        self.objects.insert((kind, key.clone()), object);
    }

    pub(super) fn remove(&mut self, kind: Kind, key: &Key) -> Option<Arc<Value>> {
        if self.objects.is_empty() {
            return None;
        }
        self.objects.remove(&(kind, key.clone()))
    }
}

/// What can be read of an object's metadata.
pub(super) fn metadata(object: &Value) -> ObjectMeta {
    typed::metadata(object).unwrap_or_else(|_| {
        let text = |name: &str| object["metadata"][name].as_str().map(str::to_owned);
        ObjectMeta {
            name: text("name"),
            namespace: text("namespace"),
            uid: text("uid"),
            resource_version: text("resourceVersion"),
            ..ObjectMeta::default()
        }
    })
}
