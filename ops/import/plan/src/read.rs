//! Lists all stored objects of a cluster through its API, which decrypts and converts them.

mod resources;

use std::collections::VecDeque;

use anyhow::{Context, Result, bail};
use futures::{StreamExt, stream::FuturesUnordered};
use http::Method;
use kontiki_client::{Client, Error, ListOptions};
use kontiki_command::object::text;
use kontiki_json::Value;

use self::resources::Resource;
use crate::snapshot::{Cause, Imported, Snapshot, Unread};

/// Objects in a page. More would let a page of large Secrets exceed the server's time limit.
const PAGE_SIZE: u32 = 1000;
/// Requests at once. The source may still serve its users.
const REQUESTS_MAX: usize = 4;

/// Reads all stored objects, and fails if any list does. After each page, `progress` gets the name of
/// its resource and the number of all objects so far.
pub async fn read(client: &Client, progress: &mut dyn FnMut(&str, usize)) -> Result<Snapshot> {
    let snapshot = read_what_is_possible(client, progress).await?;
    for Unread { resource, cause } in &snapshot.unread {
        match cause {
            Cause::Forbidden => bail!("may not list {resource}; use an administrator's kubeconfig"),
            Cause::Failed(error) => bail!("cannot list {resource}: {error}"),
            // The plan reports this one, with its remedy.
            Cause::NotServed => {}
        }
    }
    Ok(snapshot)
}

/// Like [`read`], but records the lists that fail.
pub(crate) async fn read_what_is_possible(
    client: &Client,
    progress: &mut dyn FnMut(&str, usize),
) -> Result<Snapshot> {
    let version = get(client, "/version").await.context("cannot reach the cluster")?;
    let mut snapshot =
        Snapshot { version: text(&version["gitVersion"]).to_owned(), ..Snapshot::default() };
    // These two tell which of the other resources are aggregated, and which are custom.
    list(client, &resources::extensions(), &mut snapshot, progress).await;
    let stored = resources::stored(client, &mut snapshot).await?;
    list(client, &stored, &mut snapshot, progress).await;
    Ok(snapshot)
}

async fn get(client: &Client, uri: &str) -> Result<Value> {
    let reply = client.call(Method::GET, uri, None).await?;
    Value::parse(&reply.body).with_context(|| format!("the answer to {uri} is not JSON"))
}

fn cause_of(error: &anyhow::Error) -> Cause {
    if error.downcast_ref::<Error>().is_some_and(Error::is_forbidden) {
        Cause::Forbidden
    } else {
        Cause::Failed(format!("{error:#}"))
    }
}

/// Adds the objects of these resources to the snapshot, in the order of the resources.
async fn list(
    client: &Client,
    resources: &[Resource],
    snapshot: &mut Snapshot,
    progress: &mut dyn FnMut(&str, usize),
) {
    let mut waiting: VecDeque<(usize, Option<String>)> =
        (0..resources.len()).map(|index| (index, None)).collect();
    let mut running = FuturesUnordered::new();
    let mut lists = vec![Vec::new(); resources.len()];
    let mut total = snapshot.objects.len();
    loop {
        while running.len() < REQUESTS_MAX
            && let Some((index, token)) = waiting.pop_front()
        {
            running.push(async move { (index, page(client, &resources[index], token).await) });
        }
        let Some((index, outcome)) = running.next().await else { break };
        let resource = &resources[index];
        match outcome {
            Ok(page) => {
                total += page.objects.len();
                lists[index].extend(page.objects);
                snapshot.revision = snapshot.revision.max(page.revision);
                // A token expires, so the next page does not wait for the other resources.
                if page.next.is_some() {
                    waiting.push_front((index, page.next));
                }
                progress(&resource.name, total);
            }
            Err(error) => {
                let unread = Unread { resource: resource.qualified(), cause: cause_of(&error) };
                snapshot.unread.push(unread);
            }
        }
    }
    snapshot.objects.extend(lists.into_iter().flatten());
}

struct Page {
    objects: Vec<Imported>,
    revision: u64,
    next: Option<String>,
}

async fn page(client: &Client, resource: &Resource, token: Option<String>) -> Result<Page> {
    let options =
        ListOptions { limit: Some(PAGE_SIZE), continue_token: token, ..ListOptions::default() };
    let query = options.query();
    let uri = format!("{}?{}", resource.path(), query.trim_start_matches('?'));
    let mut list = get(client, &uri).await?;
    let items = match list.get_mut("items").map(Value::take) {
        Some(Value::Array(items)) => items,
        Some(Value::Null) => Vec::new(),
        _ => bail!("the answer is not a list"),
    };
    let mut objects = Vec::with_capacity(items.len());
    for mut object in items {
        let members = object.as_object_mut().context("an item of the list is not an object")?;
        // The items of built-in kinds come without these two.
        members.insert("apiVersion", resource.api_version.as_str().into());
        members.insert("kind", resource.kind.as_str().into());
        objects.push(Imported {
            group: resource.group().to_owned(),
            resource: resource.name.clone(),
            is_custom: resource.is_custom,
            object,
        });
    }
    let metadata = &list["metadata"];
    Ok(Page {
        objects,
        revision: text(&metadata["resourceVersion"]).parse().unwrap_or(0),
        next: metadata["continue"].as_str().filter(|token| !token.is_empty()).map(str::to_owned),
    })
}
