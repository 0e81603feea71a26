//! Requests as values, so that plans need no I/O. Each request is valid only for the version of the
//! object that it was planned from.

use std::fmt;

use http::Method;
use kontiki_api::Object;
use kontiki_client::{
    Client, Error,
    client::{collection, path},
};
use kontiki_json::{Value, json};

#[derive(Clone, Debug)]
pub(crate) struct Write {
    method: Method,
    path: String,
    body: Value,
}

impl Write {
    pub(crate) fn create<T: Object>(object: &T) -> Write {
        let path = collection::<T>(Some(object.namespace()));
        Write { method: Method::POST, path, body: object.to_value() }
    }

    pub(crate) fn replace<T: Object>(object: &T) -> Write {
        let path = path::<T>(Some(object.namespace()), object.name(), "");
        Write { method: Method::PUT, path, body: object.to_value() }
    }

    pub(crate) fn patch<T: Object>(object: &T, mut body: Value) -> Write {
        body["metadata"]["uid"] = json!(object.uid());
        body["metadata"]["resourceVersion"] = json!(object.metadata().resource_version);
        let subresource = if body["status"].is_null() { "" } else { "status" };
        let path = path::<T>(Some(object.namespace()), object.name(), subresource);
        Write { method: Method::PATCH, path, body }
    }

    pub(crate) fn delete<T: Object>(object: &T) -> Write {
        let Write { path, body, .. } = Write::patch(object, json!({}));
        let body =
            json!({"apiVersion": "v1", "kind": "DeleteOptions", "preconditions": body["metadata"]});
        Write { method: Method::DELETE, path, body }
    }

    /// Returns a write that adds finalizers, or `None` if the object already has them all.
    pub(crate) fn add_finalizers<T: Object>(object: &T, names: &[&str]) -> Option<Write> {
        let mut all = finalizers(object);
        all.extend(names.iter().copied().filter(|name| !has_finalizer(object, name)));
        Write::set_finalizers(object, &all)
    }

    /// Returns a write that removes finalizers, or `None` if the object has none of them.
    pub(crate) fn remove_finalizers<T: Object>(object: &T, names: &[&str]) -> Option<Write> {
        let mut all = finalizers(object);
        all.retain(|name| !names.contains(name));
        Write::set_finalizers(object, &all)
    }

    fn set_finalizers<T: Object>(object: &T, all: &[&str]) -> Option<Write> {
        (finalizers(object) != all)
            .then(|| Write::patch(object, json!({"metadata": {"finalizers": all}})))
    }

    /// Sends the write. Returns `false` if another write came first.
    pub(crate) async fn send(&self, client: &Client) -> Result<bool, Error> {
        let is_patch = self.method == Method::PATCH;
        let format = if is_patch { "application/merge-patch+json" } else { "application/json" };
        match client.call(self.method.clone(), &self.path, Some((format, self.body.to_vec()))).await
        {
            Ok(_) => Ok(true),
            Err(error) if error.is_conflict() || error.is_already_exists() => Ok(false),
            Err(error) if error.is_not_found() && self.method != Method::POST => Ok(false),
            Err(error) => Err(error),
        }
    }
}

impl fmt::Display for Write {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} with {}", self.method, self.path, self.body)
    }
}

fn finalizers<T: Object>(object: &T) -> Vec<&str> {
    object.metadata().finalizers.iter().flatten().map(String::as_str).collect()
}

pub(crate) fn has_finalizer<T: Object>(object: &T, name: &str) -> bool {
    object.metadata().finalizers.iter().flatten().any(|finalizer| finalizer == name)
}
