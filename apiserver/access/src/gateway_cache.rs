//! What the node authorizer keeps of Gateways.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use kontiki_gateway::{Gateways, Readable};
use parking_lot::Mutex;

/// Keeps the resolved Gateways between requests. All of them are needed, because a conflict with any
/// other listener can disable the listener that references an object.
///
/// Each request compares the JSON that they were resolved from, so no permission outlasts its cause.
#[derive(Default)]
pub struct GatewayCache(pub(crate) Mutex<Option<Arc<ResolvedGateways>>>);

pub(crate) struct ResolvedGateways {
    pub(crate) sources: Sources,
    pub(crate) namespaces: ReadNamespaces,
    pub(crate) gateways: Gateways,
    pub(crate) readable: Readable,
}

/// The JSON of the namespaces whose labels were asked for, or `None` for a missing one.
pub(crate) type ReadNamespaces = BTreeMap<String, Option<Bytes>>;

/// Everything but namespaces that Gateways are resolved from.
#[derive(PartialEq)]
pub(crate) struct Sources {
    pub(crate) classes: Vec<Bytes>,
    pub(crate) gateways: Vec<Bytes>,
    pub(crate) listener_sets: Vec<Bytes>,
    pub(crate) grants: Vec<Bytes>,
    pub(crate) policies: Vec<Bytes>,
    pub(crate) has_pool: bool,
}
