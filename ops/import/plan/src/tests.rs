//! Small clusters, and what an import makes of them.

mod network;
mod objects;
mod reading;
mod settings;

use kontiki_api::{catalogue::Catalogue, meta};
use kontiki_json::{Value, json};

use crate::{
    Choices, ControlPlane, Distribution, Finding, Flags, Imported, Plan, Severity, Snapshot, plan,
    render, require_accepted, settings::validate_server,
};

fn flags(line: &str) -> Flags {
    Flags::parse(&line.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
}

/// A control node of kubeadm, whose API server has these flags besides the usual ones.
fn kubeadm(more: &str) -> ControlPlane {
    let usual = "--allow-privileged=true --enable-bootstrap-token-auth=true
        --service-cluster-ip-range=10.96.0.0/12 --etcd-servers=https://127.0.0.1:2379";
    let modes =
        if more.contains("--authorization-") { "" } else { "--authorization-mode=Node,RBAC" };
    ControlPlane {
        distribution: Distribution::Kubeadm,
        api_server: flags(&format!("{usual} {modes} {more}")),
        controller_manager: flags("--cluster-cidr=10.244.0.0/16"),
        scheduler: Flags::default(),
        k3s: Flags::default(),
        root: None,
    }
}

fn k3s(line: &str) -> ControlPlane {
    ControlPlane {
        distribution: Distribution::K3s,
        api_server: Flags::default(),
        controller_manager: Flags::default(),
        k3s: flags(line),
        ..kubeadm("")
    }
}

/// An object of `RESOURCE` or `RESOURCE.GROUP`, named `NAME` or `NAMESPACE/NAME`. Its UID is
/// `KIND NAME`. A resource that Kontiki does not have is custom.
fn object(resource: &str, name: &str, mut object: Value) -> Imported {
    let catalogue = Catalogue::builtin();
    let row = catalogue.find(resource);
    let (plural, group) = resource.split_once('.').unwrap_or((resource, ""));
    let (namespace, name) = name.split_once('/').unwrap_or(("", name));
    if object["apiVersion"].is_null() {
        object["apiVersion"] = row.map_or(format!("{group}/v1"), |row| row.api_version()).into();
    }
    let kind = row.map_or(plural, |row| &row.kind);
    object["kind"] = kind.into();
    meta::set(&mut object, "name", Some(name.into()));
    meta::set(&mut object, "namespace", (!namespace.is_empty()).then(|| namespace.into()));
    meta::set(&mut object, "uid", Some(format!("{kind} {name}").into()));
    Imported {
        group: row.map_or(group, |row| &row.group).to_owned(),
        resource: plural.to_owned(),
        is_custom: row.is_none(),
        object,
    }
}

/// The metadata of an object whose controller has this kind and name.
fn owned_by(kind: &str, name: &str) -> Value {
    let uid = format!("{kind} {name}");
    json!({"ownerReferences": [
        {"apiVersion": "apps/v1", "kind": kind, "name": name, "uid": uid, "controller": true},
    ]})
}

/// A cluster with these objects, whose `cluster-info` is public as kubeadm makes it.
fn snapshot(mut objects: Vec<Imported>) -> Snapshot {
    let public = "kube-public/kubeadm:bootstrap-signer-clusterinfo";
    objects.push(object("rolebindings", public, json!({})));
    Snapshot { version: "v1.34.1".to_owned(), objects, ..Snapshot::default() }
}

/// Plans an import, and checks that a server takes its settings together.
fn planned_with(objects: Vec<Imported>, control_plane: &ControlPlane, mode: Option<&str>) -> Plan {
    let choices = Choices { pod_network: mode.map(str::to_owned) };
    let plan = plan(snapshot(objects), control_plane, &choices);
    let mut all = crate::server_settings(control_plane).0;
    all.extend(plan.cluster_settings.clone());
    all.extend(plan.shared_server_settings.clone());
    all.extend(plan.shared_node_settings.clone());
    validate_server(&all).unwrap();
    plan
}

fn planned(objects: Vec<Imported>, control_plane: &ControlPlane) -> Plan {
    planned_with(objects, control_plane, None)
}

fn taken<'a>(plan: &'a Plan, resource: &str, name: &str) -> &'a Value {
    let mut objects = plan.objects.iter();
    let found =
        objects.find(|found| found.resource == resource && meta::name(&found.object) == name);
    &found.unwrap_or_else(|| panic!("{resource} {name} is not taken")).object
}

/// The names to accept, and `blocked` for each blocker.
fn obstacles(findings: &[Finding]) -> Vec<&'static str> {
    let names = findings.iter().filter_map(|finding| match finding.severity {
        Severity::Blocker => Some("blocked"),
        Severity::Opens(name) => Some(name),
        Severity::Note => None,
    });
    names.collect()
}

#[test]
fn a_cluster_info_that_becomes_public_needs_acceptance() {
    for (flag, expected) in [("", &["anonymous"][..]), ("--anonymous-auth=false", &[])] {
        let closed = Snapshot { objects: Vec::new(), ..snapshot(Vec::new()) };
        let plan = plan(closed, &kubeadm(flag), &Choices::default());
        assert_eq!(obstacles(&plan.findings), expected, "{flag}");
    }
}

#[test]
fn nodes_get_the_rights_of_the_proxy_and_no_other_binding_changes() {
    let binding = |name: &str| {
        let subject = json!({"kind": "User", "name": "system:kube-proxy"});
        let role =
            json!({"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": name});
        object("clusterrolebindings", name, json!({"roleRef": role, "subjects": [subject]}))
    };
    let plan =
        planned(vec![binding("system:node-proxier"), binding("cluster-admin")], &kubeadm(""));
    let added = |name| taken(&plan, "clusterrolebindings", name)["subjects"][1]["name"].as_str();
    assert_eq!(added("system:node-proxier"), Some("system:nodes"));
    assert_eq!(added("cluster-admin"), None);
}

#[test]
fn k3s_on_hosts_with_only_ipv6_has_other_default_ranges() {
    let api =
        object("services", "default/kubernetes", json!({"spec": {"clusterIP": "fd00:43::1"}}));
    let settings = planned(vec![api], &k3s("")).cluster_settings;
    assert_eq!(settings["cluster-cidr"], serde_json::json!(["fd00:42::/56"]));
    assert_eq!(settings["service-cidr"], serde_json::json!(["fd00:43::/112"]));
}

#[test]
fn every_loss_has_to_be_accepted_by_a_name_that_exists() {
    let findings = [Finding::opens("audit", "A.", "B."), Finding::opens("flags", "C.", "D.")];
    let refusal = |findings: &[Finding], names: &str| {
        require_accepted(findings, &[names.to_owned()]).map_err(|error| error.to_string()).err()
    };
    assert_eq!(refusal(&findings, "flags,audit,fields"), None);
    assert!(refusal(&findings, "audit").unwrap().ends_with("--accept audit,flags"));
    assert!(refusal(&[], "all").unwrap().starts_with("--accept \"all\" is unknown"));
    assert!(refusal(&[Finding::blocker("A.", "B.")], "audit").unwrap().ends_with("blocked: A. B."));
}

#[test]
fn text_from_the_cluster_cannot_pose_as_a_finding() {
    let finding = Finding::note("a\n\nThe import would work.", "B.");
    assert_eq!(
        render(&[finding.clone(), finding], &[]),
        "This will differ:\n  - a The import would work. B.\n"
    );
}

#[test]
fn only_supported_versions_are_taken() {
    for (version, is_taken) in [
        ("v1.30.9", false),
        ("v1.31.0", true),
        ("v1.37.2+k3s1", true),
        ("v1.38.0", false),
        ("", false),
    ] {
        let snapshot = Snapshot { version: version.to_owned(), ..snapshot(Vec::new()) };
        let plan = plan(snapshot, &kubeadm(""), &Choices::default());
        assert_eq!(obstacles(&plan.findings).is_empty(), is_taken, "{version}");
    }
}

#[test]
fn the_check_reads_the_flags_of_every_node_of_k3s() {
    let node = |name: &str, line: &str| {
        let words = Value::from_iter(line.split(' ')).to_string();
        object("nodes", name, json!({"metadata": {"annotations": {"k3s.io/node-args": words}}}))
    };
    let nodes = vec![
        node("a", "agent --kubelet-arg topology-manager-policy=restricted"),
        node("b", "server --token ******** --disable traefik"),
        node("c", "server --kube-apiserver-arg cors-allowed-origins=.*"),
    ];
    let (page, is_blocked) = crate::check::report(snapshot(nodes), &Choices::default());
    assert!(!is_blocked);
    assert!(page.starts_with("Kubernetes v1.34.1, set up by k3s: 3 nodes"), "{page}");
    assert!(page.ends_with("kontiki import --accept flags,kubelet-settings\n"), "{page}");

    let (page, is_blocked) = crate::check::report(snapshot(Vec::new()), &Choices::default());
    assert!(!is_blocked && page.ends_with("takes only kubeadm and k3s.\n"), "{page}");
}
