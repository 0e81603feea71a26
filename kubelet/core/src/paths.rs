//! Where the kubelet keeps its files.

use std::{ffi::OsStr, path::PathBuf};

/// Paths of files and directories under the data directory.
#[derive(Clone, Debug)]
pub struct Paths {
    data_dir: PathBuf,
    pod_log_dir: PathBuf,
}

impl Paths {
    pub fn new(data_dir: PathBuf, pod_log_dir: PathBuf) -> Paths {
        Paths { data_dir, pod_log_dir }
    }

    pub fn data_dir(&self) -> &std::path::Path {
        &self.data_dir
    }

    /// A private containerd's directory: configuration, images, state, socket, log.
    pub fn containerd(&self) -> PathBuf {
        self.data_dir.join("containerd")
    }

    pub fn cni_conf(&self) -> PathBuf {
        self.data_dir.join("cni/net.d")
    }

    /// Links to all CNI plugins.
    pub fn cni_plugins(&self) -> PathBuf {
        self.data_dir.join("cni/bin")
    }

    /// Addresses allocated by the host-local plugin.
    pub fn cni_data(&self) -> PathBuf {
        self.data_dir.join("cni/data")
    }

    pub fn pods(&self) -> PathBuf {
        self.data_dir.join("pods")
    }

    pub fn pod(&self, uid: &str) -> PathBuf {
        self.pods().join(uid)
    }

    pub fn hosts(&self, uid: &str) -> PathBuf {
        self.pod(uid).join("etc-hosts")
    }

    /// The directory of a pod's volume, laid out as in Kubernetes.
    pub fn volume(&self, uid: &str, plugin: &str, name: &str) -> PathBuf {
        self.pod(uid).join("volumes").join(format!("kubernetes.io~{plugin}")).join(name)
    }

    /// The device of a pod's volume with volumeMode `Block`, laid out as in Kubernetes.
    pub fn volume_device(&self, uid: &str, plugin: &str, name: &str) -> PathBuf {
        self.pod(uid).join("volumeDevices").join(format!("kubernetes.io~{plugin}")).join(name)
    }

    /// The ResourceClaims that drivers have prepared on this node.
    pub fn resource_claims(&self) -> PathBuf {
        self.data_dir.join("resource-claims.json")
    }

    /// The directory of the local volumes that the node creates for claims.
    pub fn local_volumes(&self) -> PathBuf {
        let directory = self.data_dir.join("local-volumes");
        std::path::absolute(&directory).unwrap_or(directory)
    }

    /// The directory with a folder for each of the node's copies of replicated volumes.
    pub fn copies(&self) -> PathBuf {
        self.local_volumes().join("copies")
    }

    /// The private key by which the node shares a secret with each other node that has a copy.
    pub fn replication_key(&self) -> PathBuf {
        self.data_dir.join("replication.key")
    }

    /// The script that the kernel runs for DRBD.
    pub fn drbd_handler(&self) -> PathBuf {
        self.local_volumes().with_file_name("drbd-handler")
    }

    /// The records of a pod's volumes that have storage outside of its directory.
    pub fn storage_records(&self, uid: &str) -> PathBuf {
        self.pod(uid).join("storage")
    }

    /// The record of one volume, by its name in the pod.
    pub fn storage_record(&self, uid: &str, name: &str) -> PathBuf {
        self.storage_records(uid).join(format!("{name}.json"))
    }

    /// The directory for a volume plugin's files that all pods share, laid out as in Kubernetes.
    pub fn plugin(&self, plugin: &str) -> PathBuf {
        self.data_dir.join("plugins/kubernetes.io").join(plugin)
    }

    /// The subPath mounts of a pod's volumes.
    pub fn sub_paths(&self, uid: &str) -> PathBuf {
        self.pod(uid).join("volume-subpaths")
    }

    /// A `Localhost` seccomp profile, by the path that pods name.
    pub fn seccomp_profile(&self, name: &str) -> PathBuf {
        self.data_dir.join("seccomp").join(name)
    }

    pub fn termination_log(&self, uid: &str, container: &str, attempt: u32) -> PathBuf {
        self.pod(uid).join("containers").join(container).join(format!("{attempt}.log"))
    }

    pub fn pod_logs(&self, namespace: &str, name: &str, uid: &str) -> PathBuf {
        self.pod_log_dir.join(pod_logs_name(namespace, name, uid))
    }

    /// The directories that may hold the logs of pods: older releases wrote them under the data
    /// directory.
    pub fn pod_log_roots(&self) -> [PathBuf; 2] {
        [self.pod_log_dir.clone(), self.data_dir.join("pod-logs")]
    }

    /// The directories that may hold a pod's logs.
    pub fn all_pod_logs(&self, namespace: &str, name: &str, uid: &str) -> [PathBuf; 2] {
        self.pod_log_roots().map(|root| root.join(pod_logs_name(namespace, name, uid)))
    }
}

fn pod_logs_name(namespace: &str, name: &str, uid: &str) -> String {
    format!("{namespace}_{name}_{uid}")
}

/// Whether a directory of this name holds the logs of the pod with this uid.
pub fn holds_logs_of(directory: &OsStr, uid: &str) -> bool {
    directory.to_str().is_some_and(|name| name.ends_with(&format!("_{uid}")))
}
