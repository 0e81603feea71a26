//! The public ConfigMap `cluster-info`: a kubeconfig with the address and the CA of the API, and its
//! signature by each bootstrap token that may sign.
//!
//! A ConfigMap without Kontiki's label is the user's. It gets only the signatures.

use std::{collections::BTreeMap, net::SocketAddr};

use base64::{
    Engine as _,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use jiff::Timestamp;
use jsonwebtoken::{Algorithm, EncodingKey};
use k8s_openapi::{api::core::v1::ConfigMap, apimachinery::pkg::apis::meta::v1::ObjectMeta};
use kontiki_api::{Object, time::elapsed};
use tokio::sync::watch;

use crate::{
    ClusterKeys, Options,
    action::{Action, Context, Plan},
    cluster_cache::{
        CLUSTER_INFO, Change, ClusterCache, Key, PUBLIC_NAMESPACE, Secret, is_bootstrap_token,
        secret_text,
    },
    controller::{Controller, Keys},
    tokencleaner,
};

const KUBECONFIG: &str = "kubeconfig";
const SIGNATURE_PREFIX: &str = "jws-kubeconfig-";
const MANAGER_LABEL: &str = "app.kubernetes.io/managed-by";
const MANAGER: &str = "kontiki";

pub(crate) struct BootstrapSigner {
    keys: watch::Receiver<ClusterKeys>,
    virtual_address: Option<SocketAddr>,
}

impl Controller for BootstrapSigner {
    fn name(&self) -> &'static str {
        "bootstrap-signer-controller"
    }

    fn queue_name(&self) -> &'static str {
        "bootstrap_signer_queue"
    }

    fn workers(&self) -> usize {
        1
    }

    fn publishes_ca(&self) -> bool {
        true
    }

    fn wake(&self, cache: &ClusterCache, change: &Change<'_>, keys: &mut Keys) {
        let matters = match change {
            Change::ConfigMap(delta) => delta.sides().any(|map| map.name() == CLUSTER_INFO),
            Change::EndpointSlice(delta) => delta.sides().any(|slice| slice.name() == "kubernetes"),
            Change::Secret(delta) => delta.sides().any(is_bootstrap_token),
            _ => false,
        };
        if matters {
            self.all(cache, keys);
        }
    }

    fn all(&self, _: &ClusterCache, keys: &mut Keys) {
        keys.insert(Key::new(PUBLIC_NAMESPACE, CLUSTER_INFO));
    }

    fn plan(&self, cache: &ClusterCache, key: &Key, context: Context<'_>) -> Plan {
        let known = cache.config_maps.get(key);
        let mut wanted = known.map_or_else(empty_config_map, |known| (**known).clone());
        let manager = wanted.metadata.labels.as_ref().and_then(|labels| labels.get(MANAGER_LABEL));
        let is_ours = manager.is_some_and(|manager| manager == MANAGER);
        let data = wanted.data.get_or_insert_default();
        let current = data.get(KUBECONFIG).cloned();
        let own = if is_ours { self.kubeconfig(cache, current.as_ref()) } else { None };
        let Some(kubeconfig) = own.or(current) else {
            return Plan::nothing("there is no kubeconfig to publish");
        };

        let mut plan = Plan::default();
        data.retain(|name, _| !name.starts_with(SIGNATURE_PREFIX));
        let mut expirations: Vec<Timestamp> = Vec::new();
        for token in cache.secrets.iter().filter(|secret| is_bootstrap_token(secret)) {
            let expiration = tokencleaner::expiration(token);
            if expiration.is_none_or(|expiration| context.now < expiration)
                && let Some((id, signature)) = sign(token, &kubeconfig)
            {
                data.insert(format!("{SIGNATURE_PREFIX}{id}"), signature);
                expirations.extend(expiration);
            }
        }
        if let Some(first) = expirations.into_iter().min() {
            plan.recheck(elapsed(context.now, first));
        }
        data.insert(KUBECONFIG.to_owned(), kubeconfig);
        plan.then(match known {
            Some(known) => Action::update(&**known, &wanted),
            None => Some(Action::create(&wanted)),
        });
        plan
    }
}

impl BootstrapSigner {
    pub(crate) fn new(options: &Options) -> BootstrapSigner {
        BootstrapSigner { keys: options.keys.clone(), virtual_address: options.virtual_api_address }
    }

    /// Returns a kubeconfig for a running server. The current one stays for as long as it is right.
    fn kubeconfig(&self, cache: &ClusterCache, current: Option<&String>) -> Option<String> {
        let authority = STANDARD.encode(&self.keys.borrow().root_ca);
        if authority.is_empty() {
            return None;
        }
        let servers = self.virtual_address.map(|vip| vec![vip]).or_else(|| servers(cache))?;
        let render = |server: &SocketAddr| {
            format!(
                "apiVersion: v1\nkind: Config\nclusters:\n- name: \"\"\n  cluster:\n    \
                 certificate-authority-data: {authority}\n    server: https://{server}\n"
            )
        };
        let candidates: Vec<String> = servers.iter().map(render).collect();
        current.filter(|current| candidates.contains(current)).or(candidates.first()).cloned()
    }
}

fn servers(cache: &ClusterCache) -> Option<Vec<SocketAddr>> {
    let slice = cache.endpoint_slices.get(&Key::new("default", "kubernetes"))?;
    let port = u16::try_from(slice.ports.as_ref()?.first()?.port?).ok()?;
    let endpoints = slice.endpoints.iter().flatten();
    let addresses = endpoints.filter_map(|endpoint| endpoint.addresses.first()?.parse().ok());
    Some(addresses.map(|address| SocketAddr::new(address, port)).collect())
}

fn empty_config_map() -> ConfigMap {
    let metadata = ObjectMeta {
        name: Some(CLUSTER_INFO.to_owned()),
        namespace: Some(PUBLIC_NAMESPACE.to_owned()),
        labels: Some(BTreeMap::from([(MANAGER_LABEL.to_owned(), MANAGER.to_owned())])),
        ..ObjectMeta::default()
    };
    ConfigMap { metadata, ..ConfigMap::default() }
}

/// Returns the id of a token, and its JWS without the content. The cache has the secret part only of
/// tokens that may sign.
fn sign(token: &Secret, content: &str) -> Option<(String, String)> {
    let id = secret_text(token, "token-id")?;
    let secret = secret_text(token, "token-secret").filter(|secret| !secret.is_empty())?;
    let is_valid = id.len() == 6 && id.bytes().all(|byte| byte.is_ascii_alphanumeric());
    if !is_valid || token.name() != format!("bootstrap-token-{id}") {
        return None;
    }
    // kubeadm compares the whole text with its own signature, so the header must have these bytes.
    let header = URL_SAFE_NO_PAD.encode(format!(r#"{{"alg":"HS256","kid":"{id}"}}"#));
    let message = format!("{header}.{}", URL_SAFE_NO_PAD.encode(content));
    let key = EncodingKey::from_secret(secret.as_bytes()).ok()?;
    let signature = jsonwebtoken::crypto::sign(message.as_bytes(), &key, Algorithm::HS256).ok()?;
    Some((id, format!("{header}..{signature}")))
}

#[cfg(test)]
mod tests;
