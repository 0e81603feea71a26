//! Which objects have changed since the import. The old store still has the state of that moment,
//! so going back loses these changes.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use kontiki_api::{import, meta};
use kontiki_base::digest::sha256_hex;
use kontiki_client::Client;
use kontiki_import_plan::Imported;
use kontiki_json::{Value, json};

use crate::journal;

const FILE: &str = "imported-objects.json";
/// The old control plane and kubelets write these again by themselves.
const DERIVED: [&str; 5] =
    ["events", "leases", "ipaddresses", "csinodes", "certificatesigningrequests"];
/// Objects with one of these labels or annotations are maintained by the control plane.
const MAINTAINED: [&str; 4] = [
    "apf.kubernetes.io/autoupdate-spec",
    "kube-aggregator.kubernetes.io/automanaged",
    "endpoints.kubernetes.io/managed-by",
    import::LEFTOVER_LABEL,
];
/// The objects that every server creates or keeps up to date, as `RESOURCE NAME`.
const BUILT_IN: [&str; 12] = [
    "configmaps cluster-info",
    "configmaps extension-apiserver-authentication",
    "configmaps kube-root-ca.crt",
    "configmaps kontiki-import",
    "endpoints kubernetes",
    "endpointslices kubernetes",
    "ingressclasses kontiki",
    "rolebindings kontiki:cluster-info",
    "roles kontiki:cluster-info",
    "servicecidrs kubernetes",
    "storageclasses local",
    "storageclasses replicated",
];

/// A digest of each object that a user would miss, by `RESOURCE[.GROUP] [NAMESPACE/]NAME`.
pub(crate) struct Digests(BTreeMap<String, String>);

impl Digests {
    pub(crate) fn of(objects: &[Imported]) -> Digests {
        let kept = objects.iter().filter(|imported| !is_derived(imported));
        Digests(kept.map(|imported| (name(imported), digest(imported))).collect())
    }

    pub(crate) fn save(&self) -> Result<()> {
        kontiki_files::write_private(&journal::file(FILE), &serde_json::to_string(&self.0)?)
    }

    /// Reads the digests of the import, which only the first server has.
    pub(crate) fn load() -> Result<Option<Digests>> {
        let text = kontiki_files::read_if_exists(&journal::file(FILE))?;
        let parse = |text: String| serde_json::from_str(&text).map(Digests);
        text.map(parse).transpose().context("the list of imported objects is damaged")
    }

    /// Describes what going back from the cluster of `client` would lose.
    pub(crate) async fn describe_losses(&self, client: &Client) -> Result<String> {
        let objects = kontiki_import_plan::read(client, &mut |_, _| {}).await?.into_objects();
        let lines = self.differences(&Digests::of(&objects));
        if lines.is_empty() {
            return Ok("Going back loses no change of an object.\n".to_owned());
        }
        let lines: String = lines.iter().map(|line| format!("  {line}\n")).collect();
        Ok(format!("Going back loses these changes of objects:\n{lines}"))
    }

    fn differences(&self, now: &Digests) -> Vec<String> {
        let mut lines = Vec::new();
        for (name, digest) in &now.0 {
            match self.0.get(name) {
                None => lines.push(format!("created {name}")),
                Some(former) if former != digest => lines.push(format!("changed {name}")),
                Some(_) => {}
            }
        }
        let deleted = self.0.keys().filter(|name| !now.0.contains_key(*name));
        lines.extend(deleted.map(|name| format!("deleted {name}")));
        lines
    }
}

fn is_derived(imported: &Imported) -> bool {
    let Imported { resource, object, .. } = imported;
    if imported.is_custom {
        return false;
    }
    let is_marked =
        |key: &&str| meta::label(object, key).or(meta::annotation(object, key)).is_some();
    let is_owned = matches!(resource.as_str(), "pods" | "endpointslices" | "controllerrevisions")
        && meta::controller_of(object).is_some();
    let is_default_role =
        meta::label(object, "kubernetes.io/bootstrapping") == Some("rbac-defaults");
    DERIVED.contains(&resource.as_str())
        || BUILT_IN.contains(&format!("{resource} {}", meta::name(object)).as_str())
        || MAINTAINED.iter().any(is_marked)
        || is_owned
        || is_default_role
        || meta::annotation(object, "kubernetes.io/config.mirror").is_some()
        || object["type"] == "bootstrap.kubernetes.io/token"
}

fn name(imported: &Imported) -> String {
    let Imported { group, resource, object, .. } = imported;
    let key = kontiki_apiserver::storage::object_key(meta::namespace(object), meta::name(object));
    if group.is_empty() { format!("{resource} {key}") } else { format!("{resource}.{group} {key}") }
}

fn digest(imported: &Imported) -> String {
    let mut object = imported.object.clone();
    let metadata = object["metadata"].take();
    object["status"] = Value::Null;
    object["metadata"] = json!({
        "uid": metadata["uid"].clone(),
        "labels": metadata["labels"].clone(),
        "annotations": metadata["annotations"].clone(),
        "deletionTimestamp": metadata["deletionTimestamp"].clone(),
    });
    if !imported.is_custom && imported.resource == "nodes" {
        // Kubelets and controllers keep rewriting a Node's annotations and taints.
        object["metadata"]["annotations"] = Value::Null;
        object["spec"]["taints"] = Value::Null;
    }
    object.sort_all_objects();
    sha256_hex(object.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digests(objects: &[(&str, Value)]) -> Digests {
        let imported = |(resource, object): &(&str, Value)| Imported {
            group: String::new(),
            resource: (*resource).to_owned(),
            is_custom: false,
            object: object.clone(),
        };
        Digests::of(&objects.iter().map(imported).collect::<Vec<_>>())
    }

    #[test]
    fn changes_by_users_are_listed_and_those_by_the_cluster_are_not() {
        let metadata = |name: &str| json!({"name": name, "namespace": "shop", "uid": name});
        let mut owned = json!({"metadata": metadata("web-1")});
        owned["metadata"]["ownerReferences"] = json!([{"name": "web", "controller": true}]);
        let before = digests(&[
            ("configmaps", json!({"metadata": metadata("prices"), "data": {"tea": "1"}})),
            ("secrets", json!({"metadata": metadata("key")})),
            ("services", json!({"metadata": metadata("web"), "spec": {"a": 1, "b": 2}})),
            ("pods", owned),
        ]);
        let after = digests(&[
            ("configmaps", json!({"metadata": metadata("prices"), "data": {"tea": "2"}})),
            (
                "services",
                json!({"spec": {"b": 2, "a": 1}, "metadata": metadata("web"), "status": 1}),
            ),
            ("pods", json!({"metadata": metadata("debug")})),
            ("events", json!({"metadata": metadata("started")})),
        ]);
        let expected = [
            "changed configmaps shop/prices",
            "created pods shop/debug",
            "deleted secrets shop/key",
        ];
        assert_eq!(before.differences(&after), expected);
    }
}
