//! Creates and deletes the claims for extended resources.

use std::sync::Arc;

use kontiki_api::{Object, k8s_openapi::api::resource::v1::ResourceClaim, slim::Pod};
use kontiki_base::errors::error_chain;
use kontiki_client::{Client, DeleteOptions, Patch, Store};
use kontiki_json::{Value, json};

use super::{ClaimError, FINALIZER, WrittenClaims, object_key, reserve};
use crate::{
    devices::{
        claims::Claim,
        extended,
        plan::{PlannedClaim, PlannedExtendedClaim},
    },
    metrics,
    pod::{ClaimKey, PodInfo},
    service::{binder, feed::Projected},
};

/// Creates the claim of a pod with its allocation, and tells the kubelet which containers use it.
pub(super) async fn write(
    client: &Client,
    store: &Store<Projected<Claim>>,
    planned: &PlannedExtendedClaim,
    pod: &PodInfo,
    written: &mut WrittenClaims,
) -> Result<(), ClaimError> {
    let json = extended::to_json(pod, &planned.claim.claim, FINALIZER);
    let claim = ResourceClaim::from_value(json)?;
    let created = client.create(&claim).await;
    metrics::claim_created(created.is_ok());
    let name = &pod.key;
    let created = match created {
        Ok(created) => created.object,
        Err(error) => {
            let action = format!("create claim for extended resources {name}");
            return Err(ClaimError::Request { action, source: error }.settled(client, store).await);
        }
    };
    let key = ClaimKey { namespace: pod.key.namespace.clone(), name: created.name().into() };
    let claim = Arc::new(Claim::new(&created));
    written.push((key.clone(), claim.clone()));
    let planned_claim =
        PlannedClaim { key: key.clone(), uid: claim.uid.clone(), claim, ..planned.claim.clone() };
    match reserve(client, &planned_claim, pod).await {
        Ok(claim) => written.push((key.clone(), claim)),
        Err(failure) => return Err(failure.settled(client, store).await),
    }
    let mappings: Vec<Value> = planned.mappings.iter().map(|own| own.to_json()).collect();
    let status = json!({ "resourceClaimName": &*key.name, "requestMappings": mappings });
    let body = json!({
        "metadata": { "uid": &*pod.uid },
        "status": { "extendedResourceClaimStatus": status },
    });
    let patched = client.patch_status::<Pod>(&binder::object_key(name), Patch::Merge(body)).await;
    patched.map(drop).map_err(|source| ClaimError::Request {
        action: format!("update pod {name} ExtendedResourceClaimStatus"),
        source,
    })
}

/// Deletes a claim that its pod does not use. A later attempt of the pod tries again if it fails.
pub(super) async fn delete(client: &Client, key: &ClaimKey) {
    let patch = Patch::Merge(json!({ "metadata": { "finalizers": null } }));
    let key = object_key(key);
    let deleted = match client.patch::<Projected<Claim>>(&key, patch).await {
        Ok(_) => {
            let options = DeleteOptions::default();
            client.delete::<Projected<Claim>>(&key, &options).await.map(|_| ())
        }
        Err(error) => Err(error),
    };
    if let Err(error) =
        deleted.or_else(|error| if error.is_not_found() { Ok(()) } else { Err(error) })
    {
        tracing::debug!(claim = ?key, "cannot delete a claim: {}", error_chain(&error));
    }
}
