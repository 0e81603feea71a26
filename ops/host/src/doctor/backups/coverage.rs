//! The claims whose data no backup covers.

use std::collections::BTreeMap;

use kontiki_api::{
    local_volumes::{NODE_LABEL, PROVISIONED_BY, PROVISIONER},
    replicated_volumes::RECORD,
};
use kontiki_command::{object::text, render::some_of};
use kontiki_json::Value;
use kontiki_transfer::state::OPT_OUT;

use super::Replies;
use crate::doctor::report::Finding;

/// Maps the volume source fields of a PersistentVolume to the names that findings use.
const KINDS: [(&str, &str); 4] =
    [("csi", "CSI"), ("nfs", "NFS"), ("hostPath", "hostPath"), ("local", "a local path")];

/// The kind of storage behind a PersistentVolume.
#[derive(Clone, Copy)]
enum Storage {
    /// A local or replicated volume of Kontiki, which can be backed up.
    Own,
    Other(&'static str),
}

/// Collects the claims without backups. All volumes must be added before the claims.
#[derive(Default)]
pub(in crate::doctor) struct Coverage {
    /// The storage of each volume, keyed by the uid of its claim.
    storage: BTreeMap<String, Storage>,
    local_claims: Vec<String>,
    other_claims: Vec<String>,
}

impl Coverage {
    pub(in crate::doctor) fn add_volume(&mut self, volume: &Value) {
        let metadata = &volume["metadata"];
        let spec = &volume["spec"];
        let Some(claim) = spec["claimRef"]["uid"].as_str() else { return };
        let is_local = metadata["annotations"][PROVISIONED_BY] == PROVISIONER
            && !metadata["labels"][NODE_LABEL].is_null();
        let is_own = is_local || !metadata["annotations"][RECORD].is_null();
        let kind = KINDS.iter().find(|(field, _)| !spec[*field].is_null());
        let kind = kind.map_or("other storage", |(_, name)| name);
        let storage = if is_own { Storage::Own } else { Storage::Other(kind) };
        self.storage.insert(claim.to_owned(), storage);
    }

    pub(in crate::doctor) fn add_claim(&mut self, claim: &Value) {
        let metadata = &claim["metadata"];
        if metadata["annotations"][OPT_OUT] == "false" {
            return;
        }
        let name = format!("{}/{}", text(&metadata["namespace"]), text(&metadata["name"]));
        match self.storage.get(text(&metadata["uid"])) {
            Some(Storage::Own) => self.local_claims.push(name),
            Some(Storage::Other(kind)) => self.other_claims.push(format!("{name} ({kind})")),
            None => {}
        }
    }

    pub(super) fn findings(&self, replies: &Replies<'_>) -> Vec<Finding> {
        let any = |field: &str, value: bool| replies.iter().any(|(_, reply)| reply[field] == value);
        let has_volumes = any("volumes", true);
        // Servers of 0.3.0 do not report whether the user has turned volume backups off.
        if !has_volumes && !any("volumesDeclined", false) {
            return Vec::new();
        }
        let mut findings = Vec::new();
        if !has_volumes && !self.local_claims.is_empty() {
            findings.push(Finding::warning(
                format!(
                    "the data of local claims is not backed up: {}",
                    some_of(&self.local_claims)
                ),
                "give all servers a destination and --backup-passphrase-file; or \
                 write `backup-volumes: false` if you need no such backups",
            ));
        }
        if !self.other_claims.is_empty() {
            findings.push(Finding::warning(
                format!("no backup covers the data of {}", some_of(&self.other_claims)),
                format!(
                    "back it up with the tools of that storage, and give each claim the annotation \
                     {OPT_OUT}=false"
                ),
            ));
        }
        findings
    }
}

#[cfg(test)]
mod tests {
    use kontiki_json::json;

    use super::*;
    use crate::doctor::report::lines;

    #[test]
    fn claims_without_backups_are_named_unless_the_user_has_decided() {
        let own = json!({
            "annotations": {"pv.kubernetes.io/provisioned-by": "kontiki.dev/local"},
            "labels": {"kontiki.dev/node": "a"},
        });
        let mut coverage = Coverage::default();
        for (name, metadata, source, backup) in [
            ("db", &own, "local", "true"),
            ("cache", &own, "local", "false"),
            ("files", &Value::Null, "nfs", "true"),
            ("disk", &Value::Null, "local", "true"),
            ("known", &Value::Null, "csi", "false"),
        ] {
            let mut volume = json!({"metadata": metadata, "spec": {"claimRef": {"uid": name}}});
            volume["spec"][source] = json!({});
            coverage.add_volume(&volume);
            let annotations = json!({"kontiki.dev/backup": backup});
            coverage.add_claim(&json!({"metadata":
                {"namespace": "shop", "name": name, "uid": name, "annotations": annotations}}));
        }
        coverage.add_claim(&json!({"metadata": {"name": "pending", "uid": "pending"}}));
        let local = "warning: the data of local claims is not backed up: shop/db\n";
        let others =
            "warning: no backup covers the data of shop/files (NFS), shop/disk (a local path)";
        for (reply, expected) in [
            (json!({"volumes": false, "volumesDeclined": false}), [local, others].concat()),
            (json!({"volumes": true, "volumesDeclined": false}), others.to_owned()),
            (json!({"volumes": false, "volumesDeclined": true}), String::new()),
            (json!({"volumes": false}), String::new()),
        ] {
            assert_eq!(lines(&coverage.findings(&[("a", reply)])), expected);
        }
    }
}
