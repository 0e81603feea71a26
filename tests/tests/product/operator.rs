//! An operator written with kube-rs, as its users write them, works on through the loss of the
//! leader.

use std::{sync::Arc, time::Duration};

use anyhow::{Result, bail, ensure};
use futures::StreamExt;
use k8s_openapi::{api::core::v1::ConfigMap, apimachinery::pkg::apis::meta::v1::ObjectMeta};
use kontiki_json::json;
use kontiki_tests::{cluster::Cluster, eventually};
use kube::{
    Api, Client, CustomResource, CustomResourceExt, Resource, ResourceExt,
    api::{DeleteParams, Patch, PatchParams, PostParams},
};
use kube_runtime::{Controller, controller::Action, watcher};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::informers::kube_client;

const MANAGER: &str = "site-operator";

/// What a website should be.
#[derive(Clone, CustomResource, Debug, Deserialize, JsonSchema, Serialize)]
#[kube(group = "example.com", version = "v1", kind = "Website", namespaced)]
#[kube(
    status = "WebsiteStatus",
    printcolumn = r#"{"name":"Pages","type":"integer","jsonPath":".spec.pages"}"#
)]
struct WebsiteSpec {
    pages: i64,
    title: Option<String>,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
struct WebsiteStatus {
    published: i64,
}

/// Publishes a website as a ConfigMap that it owns, and says so in the status.
async fn reconcile(site: Arc<Website>, client: Arc<Client>) -> Result<Action, kube::Error> {
    let namespace = site.namespace().unwrap_or_default();
    let applies = PatchParams::apply(MANAGER).force();
    let page = ConfigMap {
        metadata: ObjectMeta {
            name: Some(site.name_any()),
            owner_references: site.controller_owner_ref(&()).map(|owner| vec![owner]),
            ..ObjectMeta::default()
        },
        data: Some([("pages".to_owned(), site.spec.pages.to_string())].into()),
        ..ConfigMap::default()
    };
    let pages: Api<ConfigMap> = Api::namespaced((*client).clone(), &namespace);
    pages.patch(&site.name_any(), &applies, &Patch::Apply(&page)).await?;
    let status = json!({"apiVersion": "example.com/v1", "kind": "Website",
        "status": {"published": site.spec.pages}});
    let sites: Api<Website> = Api::namespaced((*client).clone(), &namespace);
    sites.patch_status(&site.name_any(), &applies, &Patch::Apply(&status)).await?;
    Ok(Action::await_change())
}

async fn publish(sites: &Api<Website>, name: &str, pages: i64) -> Result<()> {
    let site = Website::new(name, WebsiteSpec { pages, title: None });
    eventually("a website", || async {
        let applies = PatchParams::apply("author").force();
        Ok(sites.patch(name, &applies, &Patch::Apply(&site)).await.map(drop)?)
    })
    .await
}

async fn published(
    sites: &Api<Website>,
    pages: &Api<ConfigMap>,
    name: &str,
    count: i64,
) -> Result<()> {
    eventually("what the operator publishes", || async {
        let site = sites.get(name).await?;
        let status = site.status.unwrap_or_default().published;
        let page = pages.get(name).await?.data.unwrap_or_default();
        ensure!(status == count && page["pages"] == count.to_string(), "{status} {page:?}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn operator_goes_on_after_the_leader_is_killed() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    let leader = cluster.leader(0).await?;
    let client = kube_client(&cluster.servers[leader].client_of(cluster.addresses())?);
    let definitions = Api::all(client.clone());
    definitions.create(&PostParams::default(), &Website::crd()).await?;
    let sites: Api<Website> = Api::default_namespaced(client.clone());
    let pages: Api<ConfigMap> = Api::default_namespaced(client.clone());
    eventually("the websites", || async { Ok(sites.list(&Default::default()).await.map(drop)?) })
        .await?;

    let operator = Controller::new(sites.clone(), watcher::Config::default())
        .owns(pages.clone(), watcher::Config::default())
        .run(reconcile, |_, _, _| Action::requeue(Duration::from_millis(200)), Arc::new(client));
    tokio::select! {
        () = operator.for_each(|_| async {}) => bail!("the operator ended"),
        outcome = use_operator(&mut cluster, leader, &sites, &pages) => outcome,
    }
}

async fn use_operator(
    cluster: &mut Cluster,
    leader: usize,
    sites: &Api<Website>,
    pages: &Api<ConfigMap>,
) -> Result<()> {
    publish(sites, "blog", 1).await?;
    published(sites, pages, "blog", 1).await?;

    cluster.servers[leader].kill()?;
    publish(sites, "blog", 2).await?;
    publish(sites, "shop", 7).await?;
    published(sites, pages, "blog", 2).await?;
    published(sites, pages, "shop", 7).await?;

    // What a website owns goes with it, and what is deleted by mistake comes back.
    sites.delete("blog", &DeleteParams::background()).await?;
    pages.delete("shop", &DeleteParams::default()).await?;
    published(sites, pages, "shop", 7).await?;
    eventually("the deletion of the page", || async {
        ensure!(pages.get_opt("blog").await?.is_none(), "it exists");
        Ok(())
    })
    .await?;
    Ok(())
}
