//! Compares permissions: authorization of every verb on every resource, and admission of writes.

mod caller;
mod stage;
pub mod writes;

use std::{collections::BTreeMap, fmt};

use anyhow::{Result, ensure};
use futures::{StreamExt, future::try_join, stream};
use http::Method;
use kontiki_json::{Value, json};

use self::{caller::Caller, stage::NAMESPACE};
use crate::server::{Pair, Request, Server, items, prefix, text};

const CALLERS: &[&str] =
    &["anonymous", "user", "node", "agent", "account", "view", "edit", "admin"];
const VERBS: &[&str] =
    &["get", "list", "watch", "create", "update", "patch", "delete", "deletecollection"];
/// Operations that are subject to authorization but absent from discovery: group, resource and
/// verb.
const UNLISTED: &[(&str, &str, &str)] = &[
    ("", "users", "impersonate"),
    ("", "groups", "impersonate"),
    ("", "serviceaccounts", "impersonate"),
    ("", "nodes/log", "get"),
    ("", "nodes/metrics", "get"),
    ("", "nodes/stats", "get"),
    ("certificates.k8s.io", "certificatesigningrequests/nodeclient", "create"),
    ("certificates.k8s.io", "certificatesigningrequests/selfnodeclient", "create"),
    ("certificates.k8s.io", "signers", "approve"),
    ("certificates.k8s.io", "signers", "sign"),
    ("rbac.authorization.k8s.io", "clusterroles", "bind"),
    ("rbac.authorization.k8s.io", "clusterroles", "escalate"),
    ("rbac.authorization.k8s.io", "roles", "bind"),
    ("rbac.authorization.k8s.io", "roles", "escalate"),
];
const PATHS: &[&str] = &[
    "/",
    "/api",
    "/apis/apps/v1",
    "/debug/pprof",
    "/healthz",
    "/healthz/etcd",
    "/livez",
    "/logs",
    "/metrics",
    "/openapi/v3",
    "/openid/v1/jwks",
    "/readyz",
    "/version",
];
/// The object names to check. The node `mine` and its pod use the objects named `mine`, and another
/// node uses the objects named `theirs`.
const NAMES: &[&str] = &["mine", "theirs", ""];
/// Resources that a node may read in Kontiki but not in Kubernetes, because it is also a proxy, a
/// DNS server and an Ingress. The manual documents this.
const READ_BY_NODES: &[&str] = &[
    "endpoints",
    "endpointslices discovery.k8s.io",
    "ingressclasses networking.k8s.io",
    "ingresses networking.k8s.io",
    "namespaces",
    "networkpolicies networking.k8s.io",
    "nodes",
    "persistentvolumeclaims/status",
    "pods",
    "servicecidrs networking.k8s.io",
];
const CONCURRENCY: usize = 8;

#[derive(Debug, Default)]
pub struct Report {
    /// The number of access checks and writes that were compared.
    pub compared: usize,
    /// The differences, each with the affected verbs or the responses.
    pub differences: BTreeMap<String, Vec<String>>,
}

impl fmt::Display for Report {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (what, details) in &self.differences {
            writeln!(out, "{what}: {}", details.join(", "))?;
        }
        write!(out, "{} rights compared, {} differences", self.compared, self.differences.len())
    }
}

/// An action whose authorization is checked.
struct AccessCheck {
    /// A resource with its group, or a path.
    subject: String,
    verb: &'static str,
    name: &'static str,
    review: Value,
}

/// Compares the rights on two servers, neither of which may run controllers.
pub async fn compare(pair: &Pair) -> Result<Report> {
    try_join(stage::prepare(&pair.reference), stage::prepare(&pair.judged)).await?;
    let access_checks = access_checks(&pair.reference).await?;
    let mut report = Report::default();
    for name in CALLERS {
        let caller = &Caller::named(name);
        let answers = stream::iter(&access_checks).map(async |access_check| {
            let [reference, judged] =
                pair.both().map(|server| allows(server, caller, access_check));
            (access_check, try_join(reference, judged).await)
        });
        let mut answers = answers.buffered(CONCURRENCY);
        while let Some((AccessCheck { subject, verb, name: object, .. }, both)) =
            answers.next().await
        {
            let (expected, found) = both?;
            report.compared += 1;
            let is_read = ["get", "list", "watch"].contains(verb);
            let gets_lease = *verb == "get" && subject == "leases coordination.k8s.io";
            // Some differences are expected for nodes. Kontiki allows the reads in `READ_BY_NODES`,
            // and getting other nodes' Leases. It also denies writes to other Nodes during
            // authorization, whereas Kubernetes does so in admission.
            let is_listed = *name == "node"
                && if found {
                    gets_lease || (is_read && READ_BY_NODES.contains(&subject.as_str()))
                } else {
                    !is_read && subject.starts_with("nodes") && *object != "mine"
                };
            if expected != found && !is_listed {
                let what = format!("{name} {} {subject}", if found { "may" } else { "may not" });
                let detail = format!("{verb} {object}").trim().to_owned();
                report.differences.entry(what).or_default().push(detail);
            }
        }
    }
    for (side, server) in [("reference", &pair.reference), ("judged", &pair.judged)] {
        for (write, answer) in writes::surprises(server).await? {
            report.differences.entry(write).or_default().push(format!("{side} {answer}"));
        }
    }
    report.compared += writes::count()?;
    Ok(report)
}

async fn allows(server: &Server, caller: &Caller, access_check: &AccessCheck) -> Result<bool> {
    let mut spec = access_check.review.clone();
    spec["user"] = caller.user.as_str().into();
    spec["groups"] = caller.groups.as_slice().into();
    let review = json!({"apiVersion": "authorization.k8s.io/v1", "kind": "SubjectAccessReview", "spec": spec});
    let path = "/apis/authorization.k8s.io/v1/subjectaccessreviews";
    let answer = server.send(&Request::new(Method::POST, path, review)).await?;
    ensure!(answer.is_success(), "POST {path}: {}", answer.body);
    Ok(answer.body["status"]["allowed"] == true)
}

/// Returns an access check for every verb on everything that the server serves.
async fn access_checks(server: &Server) -> Result<Vec<AccessCheck>> {
    let mut all = Vec::new();
    let groups = server.document("/apis").await?;
    let versions = items(&groups["groups"])
        .iter()
        .map(|group| text(&group["preferredVersion"]["groupVersion"]));
    for version in versions.chain(["v1"]) {
        let group = version.rsplit_once('/').map_or("", |(group, _)| group);
        for resource in items(&server.document(&prefix(version)).await?["resources"]) {
            let namespace = match text(&resource["name"]) {
                "leases" => "kube-node-lease",
                _ if resource["namespaced"] == true => NAMESPACE,
                _ => "",
            };
            for verb in VERBS {
                all.extend(about(group, text(&resource["name"]), verb, namespace));
            }
        }
    }
    for (group, resource, verb) in UNLISTED {
        all.extend(about(group, resource, verb, NAMESPACE));
    }
    for path in PATHS {
        all.extend(["get", "post"].map(|verb| {
            let review = json!({"nonResourceAttributes": {"path": *path, "verb": verb}});
            AccessCheck { subject: (*path).to_owned(), verb, name: "", review }
        }));
    }
    Ok(all)
}

fn about(group: &str, path: &str, verb: &'static str, namespace: &str) -> Vec<AccessCheck> {
    let (resource, subresource) = path.split_once('/').unwrap_or((path, ""));
    let access_check = |name: &&'static str| AccessCheck {
        subject: format!("{path} {group}").trim().to_owned(),
        verb,
        name,
        review: json!({"resourceAttributes": {
            "group": group, "resource": resource, "subresource": subresource,
            "verb": verb, "namespace": namespace, "name": *name,
        }}),
    };
    NAMES.iter().map(access_check).collect()
}
