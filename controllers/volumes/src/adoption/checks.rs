//! The reasons not to adopt a folder that other objects show. Pure.

use std::path::Path;

use anyhow::{Result, ensure};
use k8s_openapi::api::{
    batch::v1::CronJob,
    core::v1::{Node, PersistentVolume, Pod, PodSpec, VolumeMount},
};
use kontiki_api::Object;
use kontiki_client::ObjectKey;
use kontiki_transfer::state::Folder;

use crate::objects;

/// The beginning of the names of the pods with which local-path makes and deletes folders. They
/// have no owner.
const HELPER_PREFIX: &str = "helper-pod-";

/// Fails if another volume has files of the folder. Its pods would go on writing the old ones.
pub(crate) fn no_other_volume(
    folder: &Folder,
    node: &Node,
    others: &[PersistentVolume],
) -> Result<()> {
    for other in others {
        let Some(spec) = &other.spec else { continue };
        let local = spec.local.as_ref().map(|local| &local.path);
        let Some(path) = local.or(spec.host_path.as_ref().map(|host| &host.path)) else { continue };
        let required = spec.node_affinity.as_ref().and_then(|affinity| affinity.required.as_ref());
        ensure!(
            !(overlaps(folder, Path::new(path)) && objects::selects(required, node)),
            "it shares files with volume {}, which has {path:?} on node {}; delete that volume \
             first, with the reclaim policy Retain",
            other.name(),
            folder.node
        );
    }
    Ok(())
}

/// Fails if one of the node's pods can write files of the folder through a `hostPath` of its own.
pub(crate) fn no_other_writer(folder: &Folder, pods: &[Pod]) -> Result<()> {
    for pod in pods {
        let Some(spec) = &pod.spec else { continue };
        for mount in mounts(spec).filter(|mount| mount.read_only != Some(true)) {
            let volume = spec.volumes.iter().flatten().find(|volume| volume.name == mount.name);
            let Some(host) = volume.and_then(|volume| volume.host_path.as_ref()) else { continue };
            let path = Path::new(&host.path).join(mount.sub_path.as_deref().unwrap_or_default());
            let is_helper = pod.name().starts_with(HELPER_PREFIX)
                && pod.metadata.owner_references.is_none()
                && Path::new(&folder.path).parent() == Some(&path);
            ensure!(
                is_helper || !overlaps(folder, &path),
                "pod {} can write its files through the hostPath {:?}, and these writes would be \
                 lost; stop that pod, or add --force if it writes nothing there",
                ObjectKey::from_object(pod),
                host.path
            );
        }
    }
    Ok(())
}

/// Fails if the later pods of a CronJob could write files of the folder.
pub(crate) fn no_scheduled_writer(folder: &Folder, node: &Node, cron_job: &CronJob) -> Result<()> {
    let job = cron_job.spec.job_template.spec.as_ref();
    let labels = node.metadata.labels.as_ref();
    let may_run_there = |spec: &PodSpec| {
        if let Some(name) = spec.node_name.as_ref().filter(|name| !name.is_empty()) {
            return *name == folder.node;
        }
        let mut wanted = spec.node_selector.iter().flatten();
        let affinity = spec.affinity.as_ref().and_then(|all| all.node_affinity.as_ref());
        let required = affinity
            .and_then(|one| one.required_during_scheduling_ignored_during_execution.as_ref());
        objects::selects(required, node)
            && wanted.all(|(key, value)| labels.and_then(|all| all.get(key)) == Some(value))
    };
    let spec = job.and_then(|job| job.template.spec.clone()).filter(may_run_there);
    let pod = Pod { spec, ..Pod::default() };
    ensure!(
        no_other_writer(folder, &[pod]).is_ok(),
        "CronJob {} can write its files through a hostPath, and these writes would be lost; give \
         it the claim instead, or add --force if it writes nothing there",
        ObjectKey::from_object(cron_job)
    );
    Ok(())
}

/// Fails if a pod of the claim has an `fsGroup` that has had no effect so far.
pub(crate) fn no_new_group(folder: &Folder, users: &[Pod]) -> Result<()> {
    for pod in users {
        let security = pod.spec.as_ref().and_then(|spec| spec.security_context.as_ref());
        ensure!(
            folder.host_path_type.is_none()
                || security.is_none_or(|security| security.fs_group.is_none()),
            "pod {} has an fsGroup, which a hostPath volume ignores. It would now change the group \
             and mode of all files, and programs such as PostgreSQL may then refuse to start; \
             remove it from the pod's template, or add --force",
            ObjectKey::from_object(pod)
        );
    }
    Ok(())
}

/// Returns whether `path` is the folder, or is above or below it.
fn overlaps(folder: &Folder, path: &Path) -> bool {
    path.starts_with(&folder.path) || Path::new(&folder.path).starts_with(path)
}

fn mounts(spec: &PodSpec) -> impl Iterator<Item = &VolumeMount> {
    let containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    let ephemeral = spec.ephemeral_containers.iter().flatten();
    let lists = containers.map(|container| &container.volume_mounts);
    lists.chain(ephemeral.map(|container| &container.volume_mounts)).flatten().flatten()
}

#[cfg(test)]
mod tests {
    use kontiki_json::{Value, json};

    use super::*;

    fn folder(host_path_type: Option<&str>) -> Folder {
        Folder {
            node: "n1".to_owned(),
            path: "/srv/db".to_owned(),
            host_path_type: host_path_type.map(str::to_owned),
            provisioner: None,
        }
    }

    fn pod(name: &str, spec: &Value) -> Pod {
        Pod::from_value(json!({"metadata": {"name": name}, "spec": spec.clone()})).unwrap()
    }

    #[test]
    fn a_pod_with_an_owner_is_no_helper() {
        let container = json!({"name": "c", "volumeMounts": [{"name": "v", "mountPath": "/v"}]});
        let volume = json!({"name": "v", "hostPath": {"path": "/srv"}});
        let mut pods =
            [pod("helper-pod-1", &json!({"containers": [container], "volumes": [volume]}))];
        assert!(no_other_writer(&folder(None), &pods).is_ok());
        pods[0].metadata.owner_references = Some(vec![Default::default()]);
        assert!(no_other_writer(&folder(None), &pods).is_err());
    }

    #[test]
    fn a_folder_that_a_cron_job_can_write_is_refused() {
        let node = json!({"metadata": {"name": "n1", "labels": {"host": "n1"}}});
        let node = Node::from_value(node).unwrap();
        let affinity = |host: &str| {
            let term =
                json!({"matchExpressions": [{"key": "host", "operator": "In", "values": [host]}]});
            let required = json!({"nodeSelectorTerms": [term]});
            json!({"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": required}})
        };
        for (path, mut pod, is_refused) in [
            ("/srv/db/dumps", json!({}), true),
            ("/srv/web", json!({}), false),
            ("/srv", json!({}), true),
            ("/srv/db", json!({"nodeName": "n2"}), false),
            ("/srv/db", json!({"nodeSelector": {"host": "n2"}}), false),
            ("/srv/db", json!({"affinity": affinity("n1")}), true),
            ("/srv/db", json!({"affinity": affinity("n2")}), false),
            ("/srv/db", json!({"affinity": affinity("n2"), "nodeName": "n1"}), true),
        ] {
            pod["containers"] =
                json!([{"name": "c", "volumeMounts": [{"name": "v", "mountPath": "/v"}]}]);
            pod["volumes"] = json!([{"name": "v", "hostPath": {"path": path}}]);
            let job = json!({"spec": {"template": {"spec": pod}}});
            let spec = json!({"schedule": "@daily", "jobTemplate": job});
            let cron_job =
                CronJob::from_value(json!({"metadata": {"name": "helper-pod-c"}, "spec": spec}))
                    .unwrap();
            let outcome = no_scheduled_writer(&folder(None), &node, &cron_job);
            assert_eq!(outcome.is_err(), is_refused, "{}", cron_job.to_value());
        }
    }

    #[test]
    fn a_folder_that_another_volume_has_is_refused() {
        let metadata = json!({"name": "n1", "labels": {"host": "n1"}});
        let node = Node::from_value(json!({"metadata": metadata})).unwrap();
        for (kind, path, host, is_refused) in [
            ("local", "/srv/db/", Some("n1"), true),
            ("local", "/srv/db/logs", Some("n1"), true),
            ("hostPath", "/srv", None, true),
            ("local", "/srv/db", Some("n2"), false),
            ("local", "/srv/db2", Some("n1"), false),
        ] {
            let mut spec = json!({});
            spec[kind] = json!({"path": path});
            if let Some(host) = host {
                let expression = json!({"key": "host", "operator": "In", "values": [host]});
                spec["nodeAffinity"] = json!({"required": {"nodeSelectorTerms": [{"matchExpressions": [expression]}]}});
            }
            let other =
                PersistentVolume::from_value(json!({"metadata": {}, "spec": spec})).unwrap();
            let outcome = no_other_volume(&folder(None), &node, &[other]);
            assert_eq!(outcome.is_err(), is_refused, "{path} on {host:?}");
        }
    }

    #[test]
    fn a_folder_that_another_pod_can_write_is_refused() {
        for (name, path, mount, is_refused) in [
            ("job", "/srv/db/logs", json!({"name": "a"}), true),
            ("job", "/srv", json!({"name": "a"}), true),
            ("job", "/srv", json!({"name": "a", "subPath": "other"}), false),
            ("exporter", "/", json!({"name": "a", "readOnly": true}), false),
            ("helper-pod-create-pvc-2", "/srv", json!({"name": "a"}), false),
            ("helper-pod-of-mine", "/srv/db", json!({"name": "a"}), true),
        ] {
            let spec = json!({
                "containers": [{"name": "a", "volumeMounts": [mount]}],
                "volumes": [{"name": "a", "hostPath": {"path": path}}],
            });
            let outcome = no_other_writer(&folder(None), &[pod(name, &spec)]);
            assert_eq!(outcome.is_err(), is_refused, "{name} with {path}");
        }
    }

    #[test]
    fn an_fs_group_is_refused_only_where_it_is_new() {
        let users = [pod("db", &json!({"containers": [], "securityContext": {"fsGroup": 70}}))];
        assert!(no_new_group(&folder(Some("")), &users).is_err());
        assert!(no_new_group(&folder(None), &users).is_ok());
        assert!(no_new_group(&folder(Some("")), &[pod("db", &json!({"containers": []}))]).is_ok());
    }
}
