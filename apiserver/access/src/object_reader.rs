//! The API objects that authentication and authorization depend on.

use bytes::Bytes;
use kontiki_json::Value;

use crate::gateway_cache::GatewayCache;

/// Reads objects from the API server's watch caches. Resources are in the core group, unless a
/// method says otherwise.
pub trait ObjectReader {
    /// The JSON of an object, if the watch cache has it.
    fn get(&self, resource: &str, namespace: &str, name: &str) -> Option<Bytes>;

    /// The JSON of a resource's objects in `namespace`, or in all namespaces if it is empty.
    fn list(&self, group: &str, resource: &str, namespace: &str) -> Vec<Bytes>;

    /// The names of the nodes that have a label.
    fn nodes_with_label(&self, label: &str) -> Vec<String>;

    /// The JSON of a node's pods in `namespace`, or in all namespaces if it is empty.
    fn pods_on_node(&self, namespace: &str, node: &str) -> Vec<Bytes>;

    /// The node that a VolumeAttachment is for, if the watch cache has it.
    fn node_of_attachment(&self, name: &str) -> Option<String>;

    /// The node that the devices of a ResourceSlice are on, if the watch cache has it.
    fn node_of_resource_slice(&self, name: &str) -> Option<String>;

    /// Where the node authorizer keeps the Gateways that it has resolved from these objects.
    fn gateway_cache(&self) -> &GatewayCache;
}

/// An object as a JSON value; null if it does not exist.
pub(crate) fn read(
    objects: &dyn ObjectReader,
    resource: &str,
    namespace: &str,
    name: &str,
) -> Value {
    let found = objects.get(resource, namespace, name);
    found.and_then(|json| Value::parse(&json).ok()).unwrap_or_default()
}
