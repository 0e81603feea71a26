//! Keeps Kontiki's own annotations, labels, finalizers and taints when a write omits them.
//!
//! `kubectl replace`, Terraform and Argo CD write what their files say, and drop the rest. Some
//! marks are the only record of a fact, such as which copy of a volume may be written.

use kontiki_api::{
    fencing, import,
    local_volumes::{self, PROVISIONED_BY},
    meta,
    replicated_volumes::{self, COPY_PREFIX},
};
use kontiki_json::Value;

const PREFIX: &str = "kontiki.dev/";

/// The annotations that only Kontiki removes, without their prefix.
const LASTING: &[&str] = &[
    "acme-directory",
    "acme-sha256",
    "adopted-from",
    "certificates",
    "connected-networks",
    "default-yielded",
    "displaced-from",
    "fenced-claims",
    "last-backup",
    "last-verified",
    "load-balancer",
    "load-balancer-ports-in-use",
    "local-volume-ready",
    "local-volumes",
    "losses",
    "lost-bytes",
    "name-holder",
    "pod-network",
    "recovering-from",
    "replace-cause",
    "replication",
    "replication-key",
    "replication-room",
    "restored-from",
    "rolled-out",
    "rotation",
    "volume-source",
    "wireguard-public-key",
];

/// The annotations that users or their commands may remove.
const REMOVABLE: &[&str] = &[
    "dropped-routes",
    "holder",
    "imported-reclaim-policy",
    "other-load-balancer",
    "renewed",
    "replace",
    "replicate",
    "replication-move",
    "restored-without-owners",
    "rolled-back-from",
    "rolled-back-to",
    "upgrade-order",
    "upgrade-report",
    "volume-move",
    "volume-progress",
];

/// The labels that users may remove. Local volumes and pods find their nodes by the last four.
const REMOVABLE_LABELS: &[&str] = &[
    "kontiki.dev/acme",
    "kubernetes.io/arch",
    "kubernetes.io/hostname",
    "kubernetes.io/os",
    "node-role.kubernetes.io/control-plane",
];

/// A mark of the stored object that a write lacks.
enum Omitted<'a> {
    Annotation(&'a str, &'a str),
    Label(&'a str, &'a str),
    Finalizer(&'a str),
    Owner(&'a Value),
    Taint(&'a Value),
}

impl Omitted<'_> {
    fn is_removable(&self) -> bool {
        match self {
            Omitted::Annotation(key, _) => is_among(REMOVABLE, key),
            Omitted::Label(key, _) => REMOVABLE_LABELS.contains(key),
            // A Gateway knows its Service by this reference alone.
            Omitted::Owner(owner) => owner["kind"] == "Gateway" && owner["controller"] == true,
            Omitted::Finalizer(_) | Omitted::Taint(_) => false,
        }
    }

    fn is_lasting(&self) -> bool {
        match *self {
            Omitted::Annotation(PROVISIONED_BY, value) => {
                [local_volumes::PROVISIONER, replicated_volumes::PROVISIONER].contains(&value)
            }
            Omitted::Annotation(key, _) => is_among(LASTING, key),
            Omitted::Label(key, _) => {
                key == local_volumes::NODE_LABEL || key.starts_with(COPY_PREFIX)
            }
            Omitted::Finalizer(name) => name.starts_with(PREFIX) || name.starts_with(COPY_PREFIX),
            Omitted::Owner(_) => false,
            Omitted::Taint(taint) => {
                taint["key"] == fencing::TAINT || taint["key"] == import::AWAITING_TAINT
            }
        }
    }

    fn name(&self) -> &str {
        match self {
            Omitted::Annotation(name, _) | Omitted::Label(name, _) | Omitted::Finalizer(name) => {
                name
            }
            Omitted::Owner(_) => "ownerReferences",
            Omitted::Taint(taint) => taint["key"].as_str().unwrap_or_default(),
        }
    }

    fn restore(&self, object: &mut Value) {
        match *self {
            Omitted::Annotation(key, value) => meta::set_annotation(object, key, value),
            Omitted::Label(key, value) => meta::set_label(object, key, value),
            Omitted::Finalizer(name) => append(&mut object["metadata"]["finalizers"], name.into()),
            Omitted::Owner(owner) => {
                append(&mut object["metadata"]["ownerReferences"], owner.clone());
            }
            Omitted::Taint(taint) => append(&mut object["spec"]["taints"], taint.clone()),
        }
    }
}

fn is_among(names: &[&str], key: &str) -> bool {
    key.strip_prefix(PREFIX).is_some_and(|name| names.contains(&name))
}

fn append(list: &mut Value, item: Value) {
    match list {
        Value::Array(items) => items.push(item),
        _ => *list = vec![item].into(),
    }
}

fn entries<'a>(object: &'a Value, field: &str) -> impl Iterator<Item = (&'a str, &'a str)> {
    let entries = object["metadata"][field].as_object().into_iter().flatten();
    entries.filter_map(|(key, value)| Some((key.as_str(), value.as_str()?)))
}

fn taints(object: &Value) -> impl Iterator<Item = &Value> {
    object["spec"]["taints"].as_array().into_iter().flatten()
}

fn omitted<'a>(new: &Value, old: &'a Value) -> Vec<Omitted<'a>> {
    let annotations = entries(old, "annotations").map(|(key, text)| Omitted::Annotation(key, text));
    let labels = entries(old, "labels").map(|(key, text)| Omitted::Label(key, text));
    // Removing a finalizer is the way out of a deletion that hangs.
    let finalizers = if meta::is_deleting(old) { Vec::new() } else { meta::finalizers(old) };
    let finalizers = finalizers.into_iter().map(Omitted::Finalizer);
    let marks = annotations.chain(labels).chain(finalizers).chain(taints(old).map(Omitted::Taint));
    let marks = marks.chain(meta::controller_of(old).map(Omitted::Owner));
    let own = marks.filter(|mark| mark.is_lasting() || mark.is_removable());
    own.filter(|mark| match *mark {
        Omitted::Annotation(key, _) => meta::annotation(new, key).is_none(),
        Omitted::Label(key, _) => meta::label(new, key).is_none(),
        Omitted::Finalizer(name) => !meta::finalizers(new).contains(&name),
        Omitted::Owner(_) => meta::controller_of(new).is_none(),
        Omitted::Taint(taint) => !taints(new).any(|other| other["key"] == taint["key"]),
    })
    .collect()
}

/// Puts omitted marks back, and returns a warning that names them.
///
/// No verb shows whether a removal is meant: Terraform too sends a patch. But whoever drops a lasting
/// mark knows none of them, so the removable ones then stay as well.
pub(super) fn keep(new: &mut Value, old: &Value) -> Option<String> {
    let omitted = omitted(new, old);
    if !omitted.iter().any(Omitted::is_lasting) || is_conversion(new, old) {
        return None;
    }
    omitted.iter().for_each(|mark| mark.restore(new));
    let mut names: Vec<&str> = omitted.iter().map(Omitted::name).collect();
    names.sort_unstable();
    names.dedup();
    Some(format!("Kontiki keeps what it has set itself: {}", names.join(", ")))
}

/// Whether a write gives a volume another provisioner, with which it gets other marks.
fn is_conversion(new: &Value, old: &Value) -> bool {
    let [to, from] = [new, old].map(|object| meta::annotation(object, PROVISIONED_BY));
    to.zip(from).is_some_and(|(to, from)| to != from)
}

#[cfg(test)]
mod tests {
    use kontiki_json::json;

    use super::*;

    fn volume() -> Value {
        json!({"metadata": {
            "annotations": {
                "kontiki.dev/replication": "{}",
                "kontiki.dev/volume-move": "{}",
                PROVISIONED_BY: replicated_volumes::PROVISIONER,
            },
            "labels": {"copy.kontiki.dev/a": ""},
            "finalizers": ["copy.kontiki.dev/a"],
        }})
    }

    #[test]
    fn a_whole_write_keeps_all_marks_of_kontiki_and_no_others() {
        let node = json!({
            "metadata": {
                "annotations": {"kontiki.dev/dropped-routes": "b", "kontiki.dev/name-holder": "h"},
                "labels": {"kubernetes.io/hostname": "a"},
            },
            "spec": {"taints": [{"key": fencing::TAINT, "effect": "NoSchedule"}]},
        });
        let service = json!({"metadata": {
            "annotations": {"kontiki.dev/load-balancer": "pool"},
            "ownerReferences": [{"kind": "Gateway", "name": "a", "uid": "1", "controller": true}],
        }});
        let class = json!({"metadata": {"annotations": {"kontiki.dev/default-yielded": "true"}}});
        for marked in [volume(), node, service, class] {
            let mut old = marked.clone();
            meta::set_annotation(&mut old, "kontiki.dev/accept-damage", "true");
            meta::set_label(&mut old, "team", "shop");
            let mut new = json!({"metadata": {}});
            assert!(keep(&mut new, &old).is_some());
            assert_eq!(new, marked);
        }
    }

    #[test]
    fn a_removable_mark_goes_when_it_alone_is_removed() {
        let mut new = volume();
        new["metadata"]["annotations"].as_object_mut().unwrap().remove("kontiki.dev/volume-move");
        assert_eq!(keep(&mut new, &volume()), None);
        assert_eq!(meta::annotation(&new, "kontiki.dev/volume-move"), None);
    }

    #[test]
    fn finalizers_can_be_removed_only_during_the_deletion() {
        let mut old = volume();
        let mut new = volume();
        meta::set(&mut new, "finalizers", None);
        let warning = keep(&mut new.clone(), &old).unwrap();
        assert_eq!(warning, "Kontiki keeps what it has set itself: copy.kontiki.dev/a");
        old["metadata"]["deletionTimestamp"] = "2027-01-01T00:00:00Z".into();
        assert_eq!(keep(&mut new, &old), None);
    }

    #[test]
    fn a_volume_that_becomes_local_loses_the_marks_of_its_copies() {
        let mut new =
            json!({"metadata": {"annotations": {PROVISIONED_BY: local_volumes::PROVISIONER}}});
        assert_eq!(keep(&mut new, &volume()), None);
    }

    #[test]
    fn every_annotation_that_kontiki_sets_is_lasting_or_removable() {
        let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/annotations.md");
        let page = std::fs::read_to_string(page).unwrap();
        let (_, rest) = page.split_once("## Annotations that Kontiki sets").unwrap();
        let (table, _) = rest.split_once("\n## ").unwrap();
        let names = table.lines().filter_map(|row| row.split('`').nth(1)?.strip_prefix(PREFIX));
        let mut known = [LASTING, REMOVABLE].concat();
        known.sort_unstable();
        assert_eq!(known, names.collect::<Vec<_>>());
    }
}
