//! Follows the ConfigMap with the user's names and resolvers.

use std::sync::Arc;

use k8s_openapi::api::core::v1::ConfigMap;
use kontiki_base::{errors::error_chain, tasks::Tasks};
use kontiki_client::{Client, Error, Informer, ListOptions};
use kontiki_dns_settings::{NAME, NAMESPACE, Settings};
use parking_lot::RwLock;

pub type Shared = Arc<RwLock<Settings>>;

/// Keeps the settings current. Returns as soon as those of the cluster are known.
pub async fn follow(client: &Client, settings: &Shared, tasks: &Tasks) {
    let options = ListOptions { namespace: Some(NAMESPACE.to_owned()), ..ListOptions::default() }
        .fields(&format!("metadata.name={NAME}"));
    let known = client.list::<ConfigMap>(&options).await;
    let maps = Informer::start::<ConfigMap>(client.clone(), options, tasks);
    let settings = settings.clone();
    maps.on_change(move |change| {
        let data = change.new.as_ref().and_then(|map| map.data.clone()).unwrap_or_default();
        match Settings::parse(&data) {
            Ok(new) => {
                tracing::info!(resolvers = ?new.resolvers, "ConfigMap {NAMESPACE}/{NAME} is in use");
                *settings.write() = new;
            }
            // The previous settings stay in use.
            Err(error) => {
                tracing::error!("ConfigMap {NAMESPACE}/{NAME} is ignored: {}", error_chain(&error))
            }
        }
    });
    match known {
        // Servers of older releases do not allow nodes to read the ConfigMap.
        Err(Error::Api { code: 403, .. }) => {}
        _ => maps.synced().await,
    }
}
