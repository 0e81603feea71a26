//! Converts the manifest of a static pod into a pod, and the pod into its mirror pod. Pure.

use std::io;

use k8s_openapi::api::core::v1::{Pod, Toleration};
use kontiki_api::{Object, yaml};
use kontiki_base::digest::sha256_hex;
use kontiki_kubelet_core::labels;

/// Length of a static pod's uid, as in Kubernetes.
const UID_LENGTH: usize = 32;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("not valid YAML")]
    Yaml(#[source] yaml::Error),
    #[error("not a Pod of apiVersion v1")]
    NotPod,
    #[error("a pod needs a name and a container")]
    Incomplete,
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Decode(#[from] kontiki_api::typed::DecodeError),
}

/// Parses a manifest in YAML or JSON. The pod's uid is a hash of node and contents: an unchanged
/// file is the same pod after a restart, a changed file is a new pod.
pub fn read(text: &str, node: &str) -> Result<Pod, Error> {
    let value = yaml::first(text.trim_start_matches('\u{feff}')).map_err(Error::Yaml)?.value;
    if value["apiVersion"] != "v1" || value["kind"] != "Pod" {
        return Err(Error::NotPod);
    }
    let mut pod = Pod::from_value(value)?;
    if pod.name().is_empty() || pod.spec.as_ref().is_none_or(|spec| spec.containers.is_empty()) {
        return Err(Error::Incomplete);
    }
    let uid = sha256_hex(format!("{node}\n{text}"));
    let uid = uid[..UID_LENGTH].to_owned();
    let name = format!("{}-{}", pod.name(), node.to_lowercase());
    let metadata = &mut pod.metadata;
    metadata.name = Some(name);
    metadata.namespace.get_or_insert_with(|| "default".to_owned());
    let annotations = metadata.annotations.get_or_insert_default();
    annotations.insert(labels::CONFIG_HASH.to_owned(), uid.clone());
    annotations.insert(labels::CONFIG_SOURCE.to_owned(), "file".to_owned());
    metadata.uid = Some(uid);
    let spec = pod.spec.get_or_insert_default();
    spec.node_name = Some(node.to_owned());
    // Taints do not evict static pods, which only the node itself can stop.
    spec.tolerations.get_or_insert_default().push(Toleration {
        effect: Some("NoExecute".to_owned()),
        operator: Some("Exists".to_owned()),
        ..Toleration::default()
    });
    Ok(pod)
}

/// The mirror pod of a static pod.
pub fn mirror(pod: &Pod) -> Pod {
    let mut mirror = pod.clone();
    let uid = mirror.metadata.uid.take().unwrap_or_default();
    let annotations = mirror.metadata.annotations.get_or_insert_default();
    annotations.insert(labels::CONFIG_MIRROR.to_owned(), uid);
    mirror.status = None;
    mirror
}

#[cfg(test)]
mod tests {
    use kontiki_kubelet_core::spec::{PodExt, mirror_of};

    use super::*;

    const MANIFEST: &str = "apiVersion: v1\nkind: Pod\nmetadata: {name: web}\nspec: {containers: [{name: c, image: i}]}\n";

    #[test]
    fn changed_manifest_is_a_new_pod() {
        let pod = read(MANIFEST, "W1").unwrap();
        assert_eq!((pod.namespace(), pod.name(), pod.uid().len()), ("default", "web-w1", 32));
        assert!(pod.is_static() && !pod.is_mirror());
        assert_eq!(read(MANIFEST, "W1").unwrap().uid(), pod.uid());
        assert_ne!(read(&MANIFEST.replace("image: i", "image: j"), "W1").unwrap().uid(), pod.uid());
        let mirror = mirror(&pod);
        assert_eq!((mirror_of(&mirror), mirror.uid()), (Some(pod.uid()), ""));
    }

    #[test]
    fn invalid_manifests_are_refused() {
        for (text, problem) in [
            ("a: [", "not valid YAML"),
            ("kind: Service\napiVersion: v1", "not a Pod of apiVersion v1"),
            ("kind: Pod\napiVersion: v1\nmetadata: {name: x}", "a pod needs a name"),
        ] {
            let error = read(text, "n").unwrap_err().to_string();
            assert!(error.starts_with(problem), "{error}");
        }
    }

    #[test]
    fn numbers_are_read_as_the_api_reads_them() {
        let text = "\u{feff}{apiVersion: v1, kind: Pod, metadata: {name: a}, spec: {containers: [{name: c}], \
                    volumes: [{name: v, secret: {defaultMode: 0400}}]}}";
        let pod = read(text, "n1").unwrap().to_value();
        assert_eq!(pod["spec"]["volumes"][0]["secret"]["defaultMode"], 256);
    }
}
