//! Objects that cannot be decoded as their kind.
//!
//! Another release, or a gap in validation, may have stored one. It is logged once and counted, and
//! other objects of its kind are not affected. A controller that acts because an object does not
//! exist should check for these.

use std::{sync::Arc, sync::LazyLock};

use kontiki_api::typed::DecodeError;
use kontiki_json::Value;
use prometheus::{IntCounterVec, opts, register_int_counter_vec};

use crate::ObjectKey;

static SKIPPED: LazyLock<IntCounterVec> = LazyLock::new(|| {
    let options = opts!(
        "kontiki_client_undecodable_objects_total",
        "Objects of the API server that were skipped because they could not be decoded."
    );
    register_int_counter_vec!(options, &["resource"]).expect("the metric is registered once")
});

/// An object that cannot be decoded.
#[derive(Clone, Debug)]
pub struct Unreadable {
    /// Its key; the name is empty if it cannot be read.
    pub key: ObjectKey,
    /// The error of the decoder.
    pub reason: String,
    /// The object as JSON; null if it is not JSON.
    pub json: Arc<Value>,
}

impl Unreadable {
    pub(crate) fn new(json: &[u8], error: &DecodeError) -> Unreadable {
        let json = Value::parse(json).unwrap_or_default();
        let text = |name: &str| json["metadata"][name].as_str().unwrap_or_default();
        let key = ObjectKey::new(text("namespace"), text("name"));
        Unreadable { key, reason: error.to_string(), json: Arc::new(json) }
    }

    /// Its uid; empty if that cannot be read.
    pub fn uid(&self) -> &str {
        self.metadata("uid")
    }

    /// The revision of its last change; 0 if that cannot be read.
    pub(crate) fn revision(&self) -> u64 {
        self.metadata("resourceVersion").parse().unwrap_or(0)
    }

    fn metadata(&self, name: &str) -> &str {
        self.json["metadata"][name].as_str().unwrap_or_default()
    }

    /// Counts and logs it. `path` is that of its collection.
    pub(crate) fn report(&self, kind: &str, path: &str) {
        SKIPPED.with_label_values(&[path.rsplit('/').next().unwrap_or_default()]).inc();
        tracing::error!(
            kind,
            path,
            namespace = self.key.namespace,
            name = self.key.name,
            "skipping an object that cannot be decoded, correct or delete it: {}",
            self.reason
        );
    }
}
