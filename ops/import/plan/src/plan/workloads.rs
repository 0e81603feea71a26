//! What cannot run on Kontiki's nodes, and what the move interrupts.

use kontiki_api::{import, local_volumes, meta};
use kontiki_command::object::{is_true, items, text};
use kontiki_json::Value;

use crate::{
    findings::{Finding, accept, listed},
    settings::is_among,
    snapshot::{Snapshot, full_name},
    source::ControlPlane,
};

/// The in-tree volume types that Kontiki's nodes do not mount.
const LACKING_VOLUMES: &str = "
    awsElasticBlockStore azureDisk azureFile cephfs cinder fc flexVolume flocker gcePersistentDisk
    gitRepo glusterfs iscsi photonPersistentDisk portworxVolume quobyte rbd scaleIO storageos
    vsphereVolume";

pub(super) fn findings(snapshot: &Snapshot, control_plane: &ControlPlane) -> Vec<Finding> {
    let is_live = |pod: &&Value| {
        !matches!(text(&pod["status"]["phase"]), "Succeeded" | "Failed")
            && meta::label(pod, import::LEFTOVER_LABEL).is_none()
    };
    let pods: Vec<&Value> = snapshot.all("pods").filter(is_live).collect();
    let mut findings = nodes(snapshot);
    findings.extend(unready_nodes(snapshot));
    findings.extend(lacking(snapshot, &pods));
    findings.extend(interrupted(snapshot, &pods));
    findings.extend(volumes(snapshot));
    findings.extend(webhooks(snapshot));
    if control_plane.api_server.given("default-unreachable-toleration-seconds").is_none() {
        findings.push(Finding::note(
            "After the move, most pods leave a lost node within 7 seconds, not 350.",
            "To wait as long as before, set default-unreachable-toleration-seconds: 300.",
        ));
    }
    findings
}

/// Names a pod so that all pods of one workload have the same name.
fn workload(pod: &Value) -> String {
    let Some(owner) = meta::controller_of(pod) else { return full_name(pod) };
    let name = text(&owner["name"]);
    let hash = meta::label(pod, "pod-template-hash");
    let deployment = hash.and_then(|hash| name.strip_suffix(hash)?.strip_suffix('-'));
    format!("{}/{}", meta::namespace(pod), deployment.unwrap_or(name))
}

/// The import freezes the status of nodes and pods.
fn unready_nodes(snapshot: &Snapshot) -> Option<Finding> {
    let is_unready = |node: &&Value| {
        let mut conditions = items(&node["status"]["conditions"]).iter();
        conditions.any(|condition| condition["type"] == "Ready" && condition["status"] != "True")
    };
    listed(snapshot.all("nodes").filter(is_unready).map(meta::name)).map(|names| {
        Finding::note(
            format!("These nodes are not ready, so their pods stay out of their Services: {names}."),
            "Take them over first. Before the import, a paused one recovers by `kontiki import resume`.",
        )
    })
}

fn nodes(snapshot: &Snapshot) -> Vec<Finding> {
    let named = |field: &str, is_odd: fn(&str) -> bool| {
        let odd = snapshot.all("nodes").filter_map(|node| {
            let value = text(&node["status"]["nodeInfo"][field]);
            (!value.is_empty() && is_odd(value)).then(|| format!("{} ({value})", meta::name(node)))
        });
        odd.collect::<Vec<_>>()
    };
    let mut unsupported = named("operatingSystem", |system| system != "linux");
    unsupported.extend(named("architecture", |machine| !matches!(machine, "amd64" | "arm64")));
    let mut findings = Vec::from_iter(listed(unsupported).map(|names| {
        Finding::blocker(
            format!("Kontiki runs only on Linux, on amd64 and arm64, and not on {names}."),
            "Remove those nodes first.",
        )
    }));
    let others = named("containerRuntimeVersion", |runtime| !runtime.starts_with("containerd:"));
    findings.extend(listed(others).map(|names| {
        Finding::note(
            format!("Kontiki runs containerd, so these nodes pull their images again: {names}."),
            "Push images that exist only there to a registry.",
        )
    }));
    findings
}

/// Reports the types of volumes and the features of pods that Kontiki's nodes lack.
fn lacking(snapshot: &Snapshot, pods: &[&Value]) -> Vec<Finding> {
    let mut specs: Vec<(&Value, &Value)> = pods.iter().map(|pod| (*pod, &pod["spec"])).collect();
    for resource in ["daemonsets", "deployments", "replicationcontrollers", "statefulsets"] {
        specs.extend(snapshot.all(resource).map(|set| (set, &set["spec"]["template"]["spec"])));
    }
    specs.extend(
        snapshot
            .all("cronjobs")
            .map(|job| (job, &job["spec"]["jobTemplate"]["spec"]["template"]["spec"])),
    );
    let type_of = |source: &Value| {
        let members = source.as_object().into_iter().flatten();
        members.map(|(key, _)| key).find(|key| is_among(LACKING_VOLUMES, key)).cloned()
    };
    let mut volumes = Vec::new();
    let mut features = Vec::new();
    for (object, spec) in specs {
        let types = items(&spec["volumes"]).iter().filter_map(type_of);
        volumes.extend(types.map(|kind| format!("{} ({kind})", workload(object))));
        features
            .extend(lacking_feature(spec).map(|field| format!("{} ({field})", workload(object))));
    }
    for volume in snapshot.all("persistentvolumes") {
        volumes.extend(
            type_of(&volume["spec"]).map(|kind| format!("{} ({kind})", meta::name(volume))),
        );
    }
    let mut findings = Vec::from_iter(listed(volumes).map(|names| {
        Finding::blocker(
            format!("Kontiki's nodes cannot mount the volumes of {names}."),
            "Replace them by PersistentVolumes of a CSI driver first.",
        )
    }));
    findings.extend(listed(features).map(|names| {
        Finding::opens(
            accept::FIELDS,
            format!("These workloads use features that are off in Kontiki: {names}."),
            "Make sure that they work without them.",
        )
    }));
    let has_hook =
        |pod: &&&Value| local_volumes::HOOKS.iter().any(|key| meta::annotation(pod, key).is_some());
    findings.extend(listed(pods.iter().filter(has_hook).map(|pod| workload(pod))).map(|names| {
        Finding::opens(
            accept::BACKUP_HOOKS,
            format!(
                "Backups will run the commands in the annotations of these pods, which needed no \
                 right to exec so far: {names}."
            ),
            "Review kontiki.dev/before-backup and kontiki.dev/after-backup of each.",
        )
    }));
    findings
}

/// A field of a pod that the schema has, but whose feature gate is off.
fn lacking_feature(spec: &Value) -> Option<&'static str> {
    for volume in items(&spec["volumes"]) {
        for source in items(&volume["projected"]["sources"]) {
            let mut fields = ["clusterTrustBundle", "podCertificate"].into_iter();
            if let Some(field) = fields.find(|field| !source[*field].is_null()) {
                return Some(field);
            }
        }
    }
    let mut containers = items(&spec["containers"]).iter().chain(items(&spec["initContainers"]));
    let mut tolerations = items(&spec["tolerations"]).iter();
    if containers.any(|container| !container["lifecycle"]["stopSignal"].is_null()) {
        Some("stopSignal")
    } else if tolerations.any(|toleration| matches!(text(&toleration["operator"]), "Gt" | "Lt")) {
        Some("tolerations with Gt or Lt")
    } else {
        (!spec["schedulingGroup"].is_null()).then_some("schedulingGroup")
    }
}

fn interrupted(snapshot: &Snapshot, pods: &[&Value]) -> Vec<Finding> {
    let is_running = |job: &&Value| {
        !is_true(job, "Complete") && !is_true(job, "Failed") && job["spec"]["suspend"] != true
    };
    let jobs = listed(snapshot.all("jobs").filter(is_running).map(full_name));
    let mut findings = Vec::from_iter(jobs.map(|names| {
        Finding::note(
            format!("The pods of these Jobs are stopped when their node moves: {names}."),
            "Let them finish, and suspend CronJobs for the move.",
        )
    }));
    let placed = || pods.iter().filter(|pod| !text(&pod["spec"]["nodeName"]).is_empty());
    let ending = placed().filter(|pod| {
        pod["spec"]["restartPolicy"] == "Never"
            && meta::controller_of(pod).is_none_or(|owner| owner["kind"] != "Job")
    });
    findings.extend(listed(ending.map(|pod| workload(pod))).map(|names| {
        Finding::note(
            format!("These pods do not restart, and end when their node moves: {names}."),
            "Let them finish, or create them again afterwards.",
        )
    }));
    let scratch = placed().filter(|pod| {
        items(&pod["spec"]["volumes"]).iter().any(|volume| !volume["emptyDir"].is_null())
    });
    findings.extend(listed(scratch.map(|pod| workload(pod))).map(|names| {
        Finding::note(
            format!("These pods lose the data of their emptyDir volumes: {names}."),
            "Copy what you need from them first.",
        )
    }));
    findings
}

fn volumes(snapshot: &Snapshot) -> Vec<Finding> {
    let local_path = snapshot.all("persistentvolumes").filter(|volume| {
        let provisioner = meta::annotation(volume, local_volumes::PROVISIONED_BY);
        provisioner.is_some_and(|name| name.contains("local-path"))
    });
    let claims = local_path.map(|volume| {
        let claim = &volume["spec"]["claimRef"];
        match claim["name"].as_str() {
            Some(name) => format!("{}/{name}", text(&claim["namespace"])),
            None => meta::name(volume).to_owned(),
        }
    });
    let mut findings = Vec::from_iter(listed(claims).map(|names| {
        Finding::note(
            format!("These volumes of local-path work where they are, without backups: {names}."),
            "After the move, `kontiki volume adopt CLAIM` makes one a volume of Kontiki.",
        )
    }));
    let drivers = snapshot
        .all("persistentvolumes")
        .filter_map(|volume| volume["spec"]["csi"]["driver"].as_str());
    findings.extend(listed(drivers).map(|names| {
        Finding::note(
            format!(
                "If the storage of these drivers runs in pods, it stops with their nodes: {names}."
            ),
            "Then move the nodes one by one, or first stop the pods that use its volumes.",
        )
    }));
    let has_default = snapshot.all("storageclasses").any(|class| {
        let mut marks = kontiki_api::default_class::STORAGE_MARKS.into_iter();
        marks.any(|mark| meta::annotation(class, mark) == Some("true"))
    });
    if !has_default && snapshot.find("storageclasses", "", local_volumes::STORAGE_CLASS).is_none() {
        findings.push(Finding::note(
            "Kontiki's StorageClass local becomes the default, for claims that name no class.",
            "To prevent that, mark another class as the default first.",
        ));
    }
    findings
}

/// Reports webhooks that run as pods and refuse requests while those restart.
fn webhooks(snapshot: &Snapshot) -> Option<Finding> {
    let configurations = snapshot
        .all("mutatingwebhookconfigurations")
        .chain(snapshot.all("validatingwebhookconfigurations"));
    let closed = configurations.filter(|configuration| {
        items(&configuration["webhooks"]).iter().any(|webhook| {
            webhook["failurePolicy"] == "Fail" && !webhook["clientConfig"]["service"].is_null()
        })
    });
    let converting = snapshot.all("customresourcedefinitions").filter(|definition| {
        !definition["spec"]["conversion"]["webhook"]["clientConfig"]["service"].is_null()
    });
    let names = listed(closed.chain(converting).map(meta::name))?;
    Some(Finding::note(
        format!("These webhooks make requests fail while their pods move: {names}."),
        "Take over the nodes of their pods first, and set failurePolicy: Ignore for the move on \
         those that judge Nodes or Leases.",
    ))
}
