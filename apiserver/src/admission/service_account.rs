//! Sets the service account of a pod and mounts its token.

use std::{sync::Arc, time::Duration};

use kontiki_api::{Status, meta, names};
use kontiki_json::{Value, json};

use super::{
    Attributes, Operation, Plugin,
    mirror_pods::{self, ANNOTATION as MIRROR},
};
use crate::{
    cache::object::Object, cluster_reader::ClusterReader, shared_seat::SharedSeat,
    storage::object_key,
};

const MOUNT_PATH: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// Validity of the token; `token.rs` recognizes default tokens by it.
const TOKEN_SECONDS: i64 = 3607;
/// How long a pod waits for the service account of a new namespace.
const WAIT_MAX: Duration = Duration::from_secs(2);

pub(super) struct ServiceAccount;

impl Plugin for ServiceAccount {
    async fn mutate(
        &self,
        cluster: ClusterReader<'_>,
        attributes: &mut Attributes<'_>,
    ) -> Result<(), Status> {
        if !attributes.is(Operation::Create, "", "pods") || !attributes.object["spec"].is_object() {
            return Ok(());
        }
        if meta::annotation(attributes.object, MIRROR).is_some() {
            return mirror_pods::check_credentials(attributes);
        }
        let spec = &mut attributes.object["spec"];
        let name = [&spec["serviceAccountName"], &spec["serviceAccount"]]
            .iter()
            .find_map(|value| value.as_str().filter(|name| !name.is_empty()))
            .unwrap_or("default")
            .to_owned();
        spec["serviceAccountName"] = name.as_str().into();
        spec["serviceAccount"] = name.as_str().into();
        let Some(account) =
            wait_for(cluster, attributes.namespace, &name, &attributes.writer.seat).await?
        else {
            let at = format!("{}/{name}", attributes.namespace);
            return Err(attributes.forbidden(&format!(
                "error looking up service account {at}: serviceaccount {name:?} not found"
            )));
        };
        let suffix = names::generate("kube-api-access-", |bound| rand::random_range(0..bound));
        apply(&mut attributes.object["spec"], &account.value(), &suffix);
        Ok(())
    }

    async fn validate(
        &self,
        _: ClusterReader<'_>,
        attributes: &Attributes<'_>,
    ) -> Result<(), Status> {
        // A mutating webhook may have added credentials since the first check.
        let is_new_mirror = attributes.is(Operation::Create, "", "pods")
            && meta::annotation(attributes.object, MIRROR).is_some();
        if is_new_mirror { mirror_pods::check_credentials(attributes) } else { Ok(()) }
    }
}

/// The service account; a controller creates it shortly after its namespace.
async fn wait_for(
    cluster: ClusterReader<'_>,
    namespace: &str,
    name: &str,
    seat: &SharedSeat,
) -> Result<Option<Arc<Object>>, Status> {
    if let Some(account) = cluster.get_latest("", "serviceaccounts", namespace, name).await? {
        return Ok(Some(account));
    }
    seat.leave_backlog();
    let cache = &cluster.caches.builtin("", "serviceaccounts").cache;
    let mut changed = cache.subscribe();
    let arrival = async {
        loop {
            if let Some(account) = cache.get(&object_key(namespace, name)) {
                return Some(account);
            }
            changed.changed().await.ok()?;
        }
    };
    Ok(tokio::time::timeout(WAIT_MAX, arrival).await.unwrap_or_default())
}

fn apply(spec: &mut Value, account: &Value, volume: &str) {
    if spec["imagePullSecrets"].as_array().is_none_or(Vec::is_empty)
        && account["imagePullSecrets"].is_array()
    {
        spec["imagePullSecrets"] = account["imagePullSecrets"].clone();
    }
    let automount =
        [&spec["automountServiceAccountToken"], &account["automountServiceAccountToken"]]
            .iter()
            .find_map(|value| value.as_bool())
            .unwrap_or(true);
    if automount {
        mount_token(spec, volume);
    }
}

fn mount_token(spec: &mut Value, volume: &str) {
    let mut mounted = false;
    for field in ["initContainers", "containers"] {
        let containers = spec.get_mut(field).and_then(Value::as_array_mut);
        for container in containers.into_iter().flatten() {
            let Some(container) = container.as_object_mut() else { continue };
            let mounts = container.entry("volumeMounts").or_insert_with(|| json!([]));
            let Some(mounts) = mounts.as_array_mut() else { continue };
            if !mounts.iter().any(|mount| mount["mountPath"] == MOUNT_PATH) {
                mounts.push(json!({"name": volume, "readOnly": true, "mountPath": MOUNT_PATH}));
                mounted = true;
            }
        }
    }
    if !mounted {
        return;
    }
    let Some(spec) = spec.as_object_mut() else { return };
    let volumes = spec.entry("volumes").or_insert_with(|| json!([]));
    if let Some(volumes) = volumes.as_array_mut() {
        volumes.push(json!({"name": volume, "projected": {"defaultMode": 420, "sources": [
            {"serviceAccountToken": {"expirationSeconds": TOKEN_SECONDS, "path": "token"}},
            {"configMap": {
                "name": "kube-root-ca.crt", "items": [{"key": "ca.crt", "path": "ca.crt"}],
            }},
            {"downwardAPI": {"items": [{
                "path": "namespace",
                "fieldRef": {"apiVersion": "v1", "fieldPath": "metadata.namespace"},
            }]}},
        ]}}));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_is_mounted_unless_disabled() {
        let pod = || json!({"containers": [{"name": "c"}]});
        let mut wanted = pod();
        apply(&mut wanted, &json!({}), "kube-api-access-x");
        assert_eq!(wanted["volumes"][0]["name"], "kube-api-access-x");
        assert_eq!(wanted["containers"][0]["volumeMounts"][0]["mountPath"], MOUNT_PATH);
        let mut declined = pod();
        declined["automountServiceAccountToken"] = false.into();
        apply(&mut declined, &json!({"automountServiceAccountToken": true}), "x");
        assert!(declined["volumes"].is_null());
        let mut by_account = pod();
        apply(&mut by_account, &json!({"automountServiceAccountToken": false}), "x");
        assert!(by_account["volumes"].is_null());
    }
}
