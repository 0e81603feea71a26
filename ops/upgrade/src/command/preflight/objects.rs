//! Reads the objects that checks judge.

use anyhow::{Context, Result};
use http::Method;
use kontiki_api::Object;
use kontiki_client::{Client, ListOptions};
use kontiki_command::object::items;
use kontiki_json::Value;

const PAGE: u32 = 250;

/// Returns the name of an object in findings.
pub(super) fn name(kind: &str, namespace: &str, name: &str) -> String {
    let parts = [&*kind.to_lowercase(), namespace, name];
    Vec::from_iter(parts.into_iter().filter(|part| !part.is_empty())).join("/")
}

pub(super) fn name_of<T: Object>(object: &T) -> String {
    name(T::KIND, object.namespace(), object.name())
}

/// Lists a kind in all namespaces.
pub(super) async fn all<T: Object>(client: &Client) -> Result<Vec<T>> {
    matching(client, |_| true).await
}

/// Like [`all`], but keeps only the wanted objects of each page.
pub(super) async fn matching<T: Object>(
    client: &Client,
    is_wanted: impl Fn(&T) -> bool,
) -> Result<Vec<T>> {
    let mut options = ListOptions { limit: Some(PAGE), ..ListOptions::default() };
    let mut found = Vec::new();
    loop {
        let page = client.list::<T>(&options).await;
        let page = page.with_context(|| format!("cannot list the {}", T::RESOURCE))?;
        found.extend(page.items.into_iter().filter(&is_wanted));
        options.continue_token = page.continue_token;
        if options.continue_token.is_none() {
            return Ok(found);
        }
    }
}

/// Lists the custom resources at a path. There are none if their definition is missing.
pub(super) async fn custom(client: &Client, path: &str) -> Result<Vec<Value>> {
    match client.call(Method::GET, path, None).await {
        Ok(reply) => Ok(items(&serde_json::from_slice::<Value>(&reply.body)?["items"]).to_vec()),
        Err(error) if error.is_not_found() => Ok(Vec::new()),
        Err(error) => Err(error).with_context(|| format!("cannot list {path}")),
    }
}
