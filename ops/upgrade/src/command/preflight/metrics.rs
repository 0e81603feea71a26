//! Configurations of Prometheus in the cluster that scrape port 10256.

use std::collections::BTreeSet;

use anyhow::Result;
use k8s_openapi::api::core::v1::ConfigMap;
use kontiki_api::meta;
use kontiki_client::Client;

use super::{Finding, objects};

const PORT: &str = ":10256";
/// The kinds of the Prometheus operator that name targets, with their version.
const KINDS: [(&str, &str); 3] =
    [("podmonitor", "v1"), ("scrapeconfig", "v1alpha1"), ("servicemonitor", "v1")];

pub(super) async fn find(client: &Client) -> Result<BTreeSet<Finding>> {
    let scrapes = |map: &ConfigMap| {
        let mut files = map.data.iter().flatten();
        files.any(|(_, text)| text.contains(PORT) && text.contains("job_name"))
    };
    let maps = objects::matching(client, scrapes).await?;
    let mut names: Vec<String> = maps.iter().map(objects::name_of).collect();
    for (kind, version) in KINDS {
        let path = format!("/apis/monitoring.coreos.com/{version}/{kind}s");
        for object in objects::custom(client, &path).await? {
            if object["spec"].to_string().contains(PORT) {
                names.push(objects::name(kind, meta::namespace(&object), meta::name(&object)));
            }
        }
    }
    let finding = |object| Finding {
        object,
        problem: "it scrapes that port".to_owned(),
        remedy: "scrape port 10250 with a token, as the examples of docs/operate/monitoring.md do"
            .to_owned(),
    };
    Ok(names.into_iter().map(finding).collect())
}
