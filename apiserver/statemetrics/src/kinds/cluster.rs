//! Nodes, namespaces with their limits, leases, certificates and webhooks.

use kontiki_json::Value;

use crate::{
    family::{
        CONDITIONS, CREATED, DELETED, Family, INFO, Kind, RESOURCE_VERSION, add_resources, at,
        count, custom, each, entries, field, items, number, one_of, text,
    },
    samples::Samples,
};

const ADMISSION: &str = "admissionregistration.k8s.io";
const WEBHOOKS: &[Family] = &[CREATED, INFO, RESOURCE_VERSION];

#[rustfmt::skip]
pub(super) static CERTIFICATE_SIGNING_REQUEST: Kind =
Kind::new(("certificates.k8s.io", "certificatesigningrequests"), "certificatesigningrequest", &[
    CREATED,
    custom("_condition", "Conditions that approve, deny or fail the request.", decisions),
    custom("_cert_length", "Bytes of the issued certificate.", |request, samples| {
        let base64 = text(request, "status.certificate").trim_end_matches('=');
        samples.add(&[], (base64.len() * 3 / 4) as f64);
    }),
])
.named_by(&[("certificatesigningrequest", "metadata.name"), ("signer_name", "spec.signerName")]);

#[rustfmt::skip]
pub(super) static LEASE: Kind = Kind::new(("coordination.k8s.io", "leases"), "lease", &[
    custom("_owner", "1 for each owner, with the holder.", lease_owners),
    field("_renew_time", "spec.renewTime"),
]);

#[rustfmt::skip]
pub(super) static LIMIT_RANGE: Kind = Kind::new(("", "limitranges"), "limitrange", &[
    CREATED,
    custom("", "Each constraint on a resource.", limits),
]);

pub(super) static MUTATING_WEBHOOK_CONFIGURATION: Kind = Kind::new(
    (ADMISSION, "mutatingwebhookconfigurations"),
    "mutatingwebhookconfiguration",
    WEBHOOKS,
);

#[rustfmt::skip]
pub(super) static NAMESPACE: Kind = Kind::new(("", "namespaces"), "namespace", &[
    CREATED,
    CONDITIONS,
    one_of("_status_phase", ("phase", "status.phase"), &["Active", "Terminating"]),
]);

#[rustfmt::skip]
pub(super) static NODE: Kind = Kind::new(("", "nodes"), "node", &[
    CREATED,
    DELETED,
    CONDITIONS,
    custom("_info", "1, with versions and addresses.", node_info),
    custom("_role", "1 for each role in the node's labels.", roles),
    each("_spec_taint", "spec.taints", &[("key", "key"), ("value", "value"), ("effect", "effect")]),
    count("_spec_unschedulable", "spec.unschedulable"),
    each("_status_addresses", "status.addresses", &[("type", "type"), ("address", "address")]),
    custom("_status_allocatable", "What the node has for pods.",
        |node, samples| add_resources(&[], at(node, "status.allocatable"), samples)),
    custom("_status_capacity", "What the node has.",
        |node, samples| add_resources(&[], at(node, "status.capacity"), samples)),
]);

#[rustfmt::skip]
pub(super) static RESOURCE_QUOTA: Kind = Kind::new(("", "resourcequotas"), "resourcequota", &[
    CREATED,
    custom("", "The limit and the use of each resource.", quota),
]);

pub(super) static VALIDATING_WEBHOOK_CONFIGURATION: Kind = Kind::new(
    (ADMISSION, "validatingwebhookconfigurations"),
    "validatingwebhookconfiguration",
    WEBHOOKS,
);

fn decisions(request: &Value, samples: &mut Samples) {
    for decision in ["approved", "denied", "failed"] {
        let conditions = items(request, "status.conditions").iter();
        let made = conditions.filter(|one| text(one, "type").eq_ignore_ascii_case(decision));
        samples.add(&[("condition", decision)], made.count() as f64);
    }
}

fn lease_owners(lease: &Value, samples: &mut Samples) {
    let holder = ("lease_holder", text(lease, "spec.holderIdentity"));
    let owners = items(lease, "metadata.ownerReferences");
    for owner in owners {
        let (kind, name) = (text(owner, "kind"), text(owner, "name"));
        samples.add(&[("owner_kind", kind), ("owner_name", name), holder], 1);
    }
    samples.add_some(&[holder], owners.is_empty().then_some(1.0));
}

fn limits(range: &Value, samples: &mut Samples) {
    for limit in items(range, "spec.limits") {
        for constraint in ["min", "max", "default", "defaultRequest", "maxLimitRequestRatio"] {
            for (resource, amount) in entries(limit, constraint) {
                let kind = ("type", text(limit, "type"));
                let labels = [("resource", resource.as_str()), kind, ("constraint", constraint)];
                samples.add_some(&labels, number(amount, ""));
            }
        }
    }
}

fn node_info(node: &Value, samples: &mut Samples) {
    let info = at(node, "status.nodeInfo");
    let internal = items(node, "status.addresses").iter().rfind(|one| one["type"] == "InternalIP");
    let labels = [
        ("kernel_version", text(info, "kernelVersion")),
        ("os_image", text(info, "osImage")),
        ("container_runtime_version", text(info, "containerRuntimeVersion")),
        ("kubelet_version", text(info, "kubeletVersion")),
        ("kubeproxy_version", "deprecated"),
        ("provider_id", text(node, "spec.providerID")),
        ("pod_cidr", text(node, "spec.podCIDR")),
        ("system_uuid", text(info, "systemUUID")),
        ("internal_ip", internal.map_or("", |one| text(one, "address"))),
    ];
    samples.add(&labels, 1);
}

fn roles(node: &Value, samples: &mut Samples) {
    for (label, _) in entries(node, "metadata.labels") {
        if let Some(role) = label.strip_prefix("node-role.kubernetes.io/") {
            samples.add(&[("role", role)], 1);
        }
    }
}

fn quota(quota: &Value, samples: &mut Samples) {
    for kind in ["hard", "used"] {
        for (resource, amount) in entries(&quota["status"], kind) {
            samples.add_some(&[("resource", resource), ("type", kind)], number(amount, ""));
        }
    }
}
