//! Decides whether a claim without backed-up data can be rebound to its former volume.

use kontiki_api::{local_volumes::NODE_LABEL, meta, replicated_volumes::RECORD};
use kontiki_json::{Value, json};

use super::plan;

/// The fields of a volume's spec that do not say where its data is.
const GENERAL: [&str; 8] = [
    "accessModes",
    "capacity",
    "claimRef",
    "mountOptions",
    "persistentVolumeReclaimPolicy",
    "storageClassName",
    "volumeAttributesClassName",
    "volumeMode",
];

/// Returns the volume to write for the new `claim`, or the reason why there is none. `volumes` and
/// `claims` list the whole cluster.
pub(super) fn rebind(
    former: &Value,
    claim: &Value,
    volumes: &[Value],
    claims: &[Value],
) -> Result<Value, &'static str> {
    let name = meta::name(former);
    if claims.iter().any(|other| other["spec"]["volumeName"] == name) {
        return Err("another claim has its volume");
    }
    let place = location(former);
    if volumes.iter().any(|other| meta::name(other) != name && location(other) == place) {
        return Err("another volume has its storage");
    }
    let is_local = meta::label(former, NODE_LABEL).is_some();
    // Kontiki's own volumes keep their data when they change their nodes.
    let is_movable = is_local || meta::annotation(former, RECORD).is_some();
    let mut volume = match volumes.iter().find(|live| meta::name(live) == name) {
        None if is_local => return Err("its volume was deleted"),
        None => plan::new_object(former, ""),
        Some(live) if meta::is_deleting(live) || !is_movable && location(live) != place => {
            return Err("its volume was deleted");
        }
        Some(live) => live.clone(),
    };
    let holder = &volume["spec"]["claimRef"];
    let first = &former["spec"]["claimRef"];
    let is_own =
        holder["namespace"] == meta::namespace(claim) && holder["name"] == meta::name(claim);
    if !holder.is_null() && !is_own && holder["uid"] != first["uid"] {
        return Err("its volume was given to another claim");
    }
    if !holder["uid"].is_null() && volume["spec"]["persistentVolumeReclaimPolicy"] != "Retain" {
        return Err("its volume was not retained");
    }
    volume["spec"]["claimRef"] = json!({
        "apiVersion": "v1", "kind": plan::CLAIM,
        "namespace": meta::namespace(claim), "name": meta::name(claim),
    });
    Ok(volume)
}

fn location(volume: &Value) -> Value {
    let spec = &volume["spec"];
    for (kind, fields) in [("csi", ["driver", "volumeHandle"]), ("nfs", ["server", "path"])] {
        if spec[kind].is_object() {
            return fields.map(|field| spec[kind][field].clone()).into();
        }
    }
    let mut fields = spec.as_object().cloned().unwrap_or_default();
    fields.retain(|name, _| !GENERAL.contains(&name.as_str()));
    fields.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_retained_volumes_that_no_other_claim_has_are_bound_again() {
        let volume = |name: &str, policy: &str, holder: &str| {
            json!({"metadata": {"name": name}, "spec": {
                "csi": {"driver": "d", "volumeHandle": "h"}, "persistentVolumeReclaimPolicy": policy,
                "claimRef": {"namespace": "shop", "name": holder, "uid": holder},
            }})
        };
        let claim = json!({"metadata": {"namespace": "copy", "name": "data"}});
        let user = json!({"spec": {"volumeName": "v"}});
        for (policy, live, user, expected) in [
            ("Retain", None, None, "copy"),
            ("Retain", Some(("v", "data")), None, "copy"),
            ("Retain", Some(("v", "data")), Some(user), "another claim has"),
            ("Retain", Some(("v", "other")), None, "given to another"),
            ("Retain", Some(("w", "other")), None, "has its storage"),
            ("Delete", Some(("v", "data")), None, "not retained"),
            ("Delete", None, None, "not retained"),
        ] {
            let live = live.map(|(name, holder)| volume(name, policy, holder));
            let found =
                rebind(&volume("v", policy, "data"), &claim, live.as_slice(), user.as_slice());
            let found =
                found.map_or_else(str::to_owned, |volume| volume["spec"]["claimRef"].to_string());
            assert!(found.contains(expected) && !found.contains("uid"), "{expected}: {found}");
        }
    }
}
