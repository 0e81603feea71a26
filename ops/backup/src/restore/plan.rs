//! Which objects are restored, in which order, and with which fields.

use std::collections::HashMap;

use kontiki_api::{dns_service, meta};
use kontiki_command::object::{is_true, items, text};
use kontiki_json::Value;

pub(super) const CLAIM: &str = "PersistentVolumeClaim";
/// The maximum length of a chain of owners, which is limited because owners can form a cycle.
const DEPTH_MAX: usize = 16;

/// JSON pointers to the fields that the cluster fills in for every kind.
const ASSIGNED: &[&str] = &[
    "/metadata/creationTimestamp",
    "/metadata/deletionGracePeriodSeconds",
    "/metadata/deletionTimestamp",
    "/metadata/finalizers",
    "/metadata/generation",
    "/metadata/managedFields",
    "/metadata/ownerReferences",
    "/metadata/resourceVersion",
    "/metadata/uid",
    "/status",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    /// Service accounts come early, because a token's Secret is deleted if its account is missing.
    Accounts,
    /// Objects with data come before their owners, whose controllers would create them empty.
    Data,
    /// Objects that must be in effect when pods start.
    Settings,
    Workloads,
    /// Quotas come late, because a new quota rejects everything until its usage is counted.
    Quotas,
}

impl Stage {
    pub(super) fn for_object(object: &Value) -> Stage {
        match kind(object) {
            "ServiceAccount" => Stage::Accounts,
            "ConfigMap" | "Secret" | CLAIM => Stage::Data,
            "ResourceQuota" => Stage::Quotas,
            _ if meta::controller_of(object).is_some() => Stage::Workloads,
            "LimitRange" | "NetworkPolicy" | "Role" | "RoleBinding" | "Service" => Stage::Settings,
            _ => Stage::Workloads,
        }
    }
}

#[derive(Default)]
pub(super) struct Plan<'a> {
    pub(super) objects: Vec<&'a Value>,
    /// The objects that are skipped although no controller will recreate them, each with the
    /// reason.
    pub(super) skipped: Vec<(&'a Value, &'static str)>,
}

/// Selects and orders the objects to restore. If `only` is not empty, exactly those objects are
/// restored, even if they would normally be skipped.
pub(super) fn plan<'a>(all: &'a [Value], only: &[&'a Value]) -> Plan<'a> {
    let mut plan = Plan { objects: only.to_vec(), ..Plan::default() };
    if only.is_empty() {
        for object in all.iter().filter(|object| !meta::namespace(object).is_empty()) {
            match why_skipped(object) {
                _ if is_derived(object, all) => {}
                Some(why) => plan.skipped.push((object, why)),
                None => plan.objects.push(object),
            }
        }
    }
    let by_uid: HashMap<&str, &Value> =
        all.iter().map(|object| (meta::uid(object), object)).collect();
    plan.objects.sort_by_cached_key(|object| {
        let chain = std::iter::successors(Some(*object), |child| {
            let owner = meta::controller_of(child).or(owners(child).first())?;
            by_uid.get(text(&owner["uid"])).copied()
        });
        (Stage::for_object(object), chain.take(DEPTH_MAX).count(), kind(object).to_owned())
    });
    plan
}

/// Returns the API group of an object or of an owner reference.
pub(super) fn group(object: &Value) -> &str {
    text(&object["apiVersion"]).split_once('/').map_or("", |(group, _)| group)
}

/// Returns the kind, or an empty string outside Kubernetes' own groups, since other projects also
/// have a `Service` or a `Job`.
pub(super) fn kind(object: &Value) -> &str {
    let group = group(object);
    if !group.contains('.') || group.ends_with(".k8s.io") { text(&object["kind"]) } else { "" }
}

pub(super) fn owners(object: &Value) -> &[Value] {
    items(&object["metadata"]["ownerReferences"])
}

fn is_derived(object: &Value, all: &[Value]) -> bool {
    match (kind(object), meta::controller_of(object).map(kind)) {
        ("CSIStorageCapacity" | "Lease" | "PodCertificateRequest", _)
        | ("ControllerRevision" | "Pod", Some(_))
        | ("EndpointSlice", Some("Endpoints" | "Service"))
        | ("ReplicaSet", Some("Deployment"))
        | ("Job", Some("CronJob"))
        | (CLAIM | "ResourceClaim", Some("Pod")) => true,
        ("Service", _) => dns_service::is_built_in_value(object),
        ("ConfigMap", _) if meta::name(object) == "cluster-info" => {
            object["metadata"]["labels"]["app.kubernetes.io/managed-by"] == "kontiki"
        }
        ("ConfigMap", _) => meta::name(object) == "kube-root-ca.crt",
        ("Endpoints", _) => all.iter().any(|service| {
            kind(service) == "Service"
                && meta::name(service) == meta::name(object)
                && service["spec"]["selector"].is_object()
        }),
        _ => false,
    }
}

fn why_skipped(object: &Value) -> Option<&'static str> {
    match (kind(object), text(&object["status"]["phase"])) {
        // A claim is restored even if it was being deleted, because a pod can keep using such a
        // claim indefinitely.
        (CLAIM, _) => None,
        _ if meta::is_deleting(object) => Some("it was being deleted"),
        ("Pod", "Succeeded" | "Failed") => Some("it had finished"),
        ("Job", _) if is_true(object, "Complete") || is_true(object, "Failed") => {
            Some("it had finished")
        }
        ("VolumeSnapshot", _) => Some("the data of snapshots is not in backups"),
        _ => None,
    }
}

/// Pointers to the fields of this object that the cluster has filled in.
fn assigned(object: &Value) -> impl Iterator<Item = &'static str> + use<> {
    let spec = &object["spec"];
    let of_kind: &'static [&'static str] = match kind(object) {
        "Namespace" => &["/spec", "/metadata/labels/kubernetes.io~1metadata.name"],
        "Deployment" => &["/metadata/annotations/deployment.kubernetes.io~1revision"],
        "Pod" => &["/spec/ephemeralContainers", "/spec/nodeName", "/spec/priority"],
        "Service" if spec["clusterIP"] != "None" => &[
            "/metadata/annotations/kontiki.dev~1other-load-balancer",
            "/spec/clusterIP",
            "/spec/clusterIPs",
        ],
        "Secret" if object["type"] == "kubernetes.io/service-account-token" => {
            &["/data", "/metadata/annotations/kubernetes.io~1service-account.uid"]
        }
        "Job" if spec["manualSelector"] != true => &[
            "/metadata/labels/batch.kubernetes.io~1controller-uid",
            "/metadata/labels/controller-uid",
            "/spec/selector",
            "/spec/template/metadata/labels/batch.kubernetes.io~1controller-uid",
            "/spec/template/metadata/labels/controller-uid",
        ],
        CLAIM => &[
            "/metadata/annotations/pv.kubernetes.io~1bind-completed",
            "/metadata/annotations/pv.kubernetes.io~1bound-by-controller",
            "/metadata/annotations/volume.beta.kubernetes.io~1storage-provisioner",
            "/metadata/annotations/volume.kubernetes.io~1selected-node",
            "/metadata/annotations/volume.kubernetes.io~1storage-provisioner",
            "/spec/dataSource",
            "/spec/dataSourceRef",
            "/spec/volumeName",
        ],
        _ => &[],
    };
    ASSIGNED.iter().chain(of_kind).copied()
}

/// Returns a copy of a saved object for creation in `namespace`, without owner references and
/// server-assigned fields.
pub(super) fn new_object(saved: &Value, namespace: &str) -> Value {
    let mut object = saved.clone();
    let former = meta::namespace(saved);
    assigned(saved).for_each(|pointer| remove(&mut object, pointer));
    if !former.is_empty() {
        object["metadata"]["namespace"] = namespace.into();
    }
    match (kind(saved), object.get_mut("subjects")) {
        ("Namespace", _) => object["metadata"]["name"] = namespace.into(),
        ("RoleBinding", Some(Value::Array(subjects))) => {
            for subject in subjects {
                rename_subject(subject, former, namespace);
            }
        }
        _ => {}
    }
    object
}

fn rename_subject(subject: &mut Value, from: &str, to: &str) {
    let name = text(&subject["name"]).to_owned();
    if subject["namespace"] == from {
        subject["namespace"] = to.into();
    } else if name == format!("system:serviceaccounts:{from}") {
        subject["name"] = format!("system:serviceaccounts:{to}").into();
    } else if let Some(account) = name.strip_prefix(&format!("system:serviceaccount:{from}:")) {
        subject["name"] = format!("system:serviceaccount:{to}:{account}").into();
    }
}

/// Returns the object that replaces `live`, keeping the fields that the cluster assigned to `live`.
pub(super) fn replacement(new: &Value, live: &Value) -> Value {
    let mut object = new.clone();
    for pointer in assigned(new) {
        if let (None, Some(value)) = (new.pointer(pointer), live.pointer(pointer)) {
            let names = pointer.split('/').skip(1).map(|name| name.replace("~1", "/"));
            *names.fold(&mut object, |within, name| &mut within[name.as_str()]) = value.clone();
        }
    }
    object
}

/// Returns the Service without its node ports, or `None` if it has none.
pub(super) fn without_node_ports(service: &Value) -> Option<Value> {
    let mut object = service.clone();
    remove(&mut object, "/spec/healthCheckNodePort");
    for port in object.pointer_mut("/spec/ports")?.as_array_mut()? {
        remove(port, "/nodePort");
    }
    (kind(service) == "Service" && object != *service).then_some(object)
}

fn remove(object: &mut Value, pointer: &str) {
    if let Some((parent, name)) = pointer.rsplit_once('/')
        && let Some(Value::Object(fields)) = object.pointer_mut(parent)
    {
        fields.shift_remove(&name.replace("~1", "/"));
    }
}
