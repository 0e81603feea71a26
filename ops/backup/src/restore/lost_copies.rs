//! Decides whether the loss of a node has cost a replicated volume its data.

use anyhow::{Result, bail, ensure};
use kontiki_api::{
    Object,
    k8s_openapi::api::core::v1::{Node, PersistentVolume},
};
use kontiki_command::object::is_true;
use kontiki_replication::Copies;
use kontiki_transfer::Outcome;
use kontiki_volumes::objects::is_out_of_service;

use super::volumes::{self, Storage};

/// Returns whether both nodes of a volume are gone, and `node` is one of them. Fails if only an
/// administrator can choose between a backup and a copy that may be behind.
pub(super) fn is_lost(storage: &Storage, volume: &PersistentVolume, node: &str) -> Result<bool> {
    let Some(copies) = Copies::of(volume) else { return Ok(false) };
    let other = match node {
        _ if node == copies.writer => copies.standby,
        _ if node == copies.standby => copies.writer,
        _ => return Ok(false),
    };
    let is_gone = |name: &str| storage.node(name).is_none_or(is_out_of_service);
    if is_gone(node) && is_gone(other) {
        return Ok(true);
    }
    let is_up = |node: &Node| is_true(&node.to_value(), "Ready");
    let is_other_up = !is_gone(other) && storage.node(other).is_some_and(is_up);
    if is_other_up && !copies.needs(node) {
        return Ok(false);
    }
    let (namespace, claim) = volumes::claim_of(volume).unwrap_or_default();
    let restore = format!(
        "stop its pods, and run `kontiki restore latest -n {namespace} --only pvc/{claim} --overwrite`"
    );
    if is_other_up {
        let advice = if is_gone(node) {
            "Use"
        } else {
            "If this node still has its own, wait until both are current. Otherwise use"
        };
        bail!(
            "its copy on {other} may be behind. {advice} that with `kontiki volume promote {claim} {other} \
             -n {namespace} --force`. For its backup, {restore}"
        );
    }
    if is_gone(node) {
        bail!("its other copy is on {other}. Start that node, or delete it if it is gone too");
    }
    // The node is said to have lost its disk, but that is not known of this volume's files.
    bail!("its other copy is on {other}, which is down. If neither has the data, {restore}")
}

/// Fails if a node has a copy of a volume that the cluster does not know as replicated there.
pub(super) fn refuse_copy(found: &Outcome, node: &str, volume: &PersistentVolume) -> Result<()> {
    let name = volume.name();
    ensure!(
        !found.has_copy,
        "{node} has the file copies/{name}/data, which may be newer than any backup. Another node may \
         have one too. Move the newest to {name}.img on the volume's node, or away to take the backup"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use kontiki_api::replicated_volumes::RECORD;
    use kontiki_json::json;
    use kontiki_replication::{Standby, StoredRecord};

    use super::*;

    #[test]
    fn backup_replaces_a_volume_only_when_both_of_its_nodes_are_gone() {
        for (standby, nodes, lost, expected) in [
            (Standby::Ready, &[][..], "a", Ok(true)),
            (Standby::NotReady, &[], "b", Ok(true)),
            (Standby::Ready, &[], "c", Ok(false)),
            (Standby::Ready, &[("b", "True")], "a", Ok(false)),
            (Standby::NotReady, &[("a", "True")], "b", Ok(false)),
            (Standby::NotReady, &[("b", "True")], "a", Err("may be behind")),
            (Standby::NotReady, &[("a", "True"), ("b", "True")], "a", Err("wait until both")),
            (Standby::Ready, &[("b", "Unknown")], "a", Err("Start that node")),
            (Standby::Ready, &[("a", "True")], "a", Err("If neither has the data")),
        ] {
            let mut stored = StoredRecord::new(0);
            stored.record.standby = standby;
            let volume = PersistentVolume::read(&json!({"metadata": {
                "annotations": {RECORD: stored.encode_next()},
                "labels": {"copy.kontiki.dev/a": "first", "copy.kontiki.dev/b": "second"},
            }}));
            let node = |(name, ready): &(&str, &str)| {
                let status = json!({"conditions": [{"type": "Ready", "status": ready}]});
                Node::read(&json!({"metadata": {"name": name}, "status": status})).unwrap()
            };
            let nodes = nodes.iter().map(node).collect();
            let storage = Storage { nodes, volumes: Vec::new(), replicated: Vec::new() };
            match (is_lost(&storage, &volume.unwrap(), lost), expected) {
                (Ok(found), Ok(expected)) => assert_eq!(found, expected, "{standby:?} {lost}"),
                (Err(error), Err(text)) => assert!(error.to_string().contains(text), "{error}"),
                (found, expected) => panic!("{found:?} is not {expected:?}"),
            }
        }
    }
}
