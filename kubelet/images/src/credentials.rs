//! Collects the credentials that a pod has for an image.

use k8s_openapi::api::core::v1::{Pod, Secret};
use kontiki_api::Object;
use kontiki_kubelet_core::spec::PodExt;

use crate::{
    ImageManager, Request,
    keyring::{self, Credential},
};

/// Returns the credentials in the order in which they are tried: pull secrets, the node's
/// `config.json`, providers.
pub(crate) async fn collect(manager: &ImageManager, request: Request<'_>) -> Vec<Credential> {
    let Request { pod, image, .. } = request;
    let mut all = keyring::from_secrets(&pull_secrets(manager, pod).await, image);
    let mut configs = Vec::new();
    for path in &manager.docker_configs {
        configs.extend(tokio::fs::read(path).await.ok());
    }
    configs.dedup();
    all.extend(configs.iter().flat_map(|config| keyring::from_docker_config(config, image)));
    all.extend(manager.providers.credentials(manager, pod, image).await);
    all
}

/// The pod's pull secrets. An event names those that cannot be read.
async fn pull_secrets(manager: &ImageManager, pod: &Pod) -> Vec<Secret> {
    let (mut found, mut missing) = (Vec::new(), Vec::new());
    let references = pod.pod_spec().image_pull_secrets.iter().flatten();
    for reference in references.filter(|reference| !reference.name.is_empty()) {
        match manager.node.client.find::<Secret>(pod.namespace(), &reference.name).await {
            Ok(Some(secret)) => found.push(secret),
            _ => missing.push(reference.name.as_str()),
        }
    }
    if !missing.is_empty() {
        let message = format!(
            "Unable to retrieve some image pull secrets ({}); attempting to pull the image may not succeed.",
            missing.join(", ")
        );
        manager.node.warning(pod, None, "FailedToRetrieveImagePullSecret", &message);
    }
    found
}
