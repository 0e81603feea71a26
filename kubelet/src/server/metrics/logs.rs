//! The size of each container's logs.

use std::{fs, os::unix::fs::MetadataExt, sync::Arc};

use k8s_openapi::api::core::v1::Pod;
use kontiki_api::Object;
use kontiki_kubelet_core::paths::Paths;

use super::exposition::{Exposition, Sample};

/// Reads the directories of the pods' logs.
pub(super) fn families(pods: &[Arc<Pod>], paths: &Paths) -> Exposition {
    let entries = |directory| fs::read_dir(directory).into_iter().flatten().flatten();
    let samples = pods.iter().flat_map(|pod| {
        entries(paths.pod_logs(pod.namespace(), pod.name(), pod.uid())).map(move |container| {
            let files = entries(container.path()).filter_map(|file| file.metadata().ok());
            let labels = vec![
                ("container", container.file_name().to_string_lossy().into_owned()),
                ("namespace", pod.namespace().to_owned()),
                ("pod", pod.name().to_owned()),
                ("uid", pod.uid().to_owned()),
            ];
            let bytes: u64 = files.map(|file| file.blocks() * 512).sum();
            Sample { labels, value: bytes as f64, at: 0 }
        })
    });
    let mut families = Exposition::default();
    let help = "Disk space of a container's logs.";
    families.gauges("kubelet_container_log_filesystem_used_bytes", help, samples);
    families
}
