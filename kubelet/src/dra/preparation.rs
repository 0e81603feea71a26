//! Lets drivers prepare the claims of pods, and undo it. The errors are those of Kubernetes.

use std::{collections::BTreeMap, sync::Arc};

use k8s_openapi::api::{core::v1::Pod, resource::v1::ResourceClaim};
use kontiki_api::Object;
use kontiki_base::errors::error_chain;
use tokio::time::Instant;

use super::{
    claims::Claim,
    drivers::Driver,
    references::{
        Reference, {self},
    },
};
use crate::{metrics, node::context::Context};

/// Prepares all claims of a pod that are not prepared yet.
pub async fn prepare(context: &Context, pod: &Pod) -> Result<(), String> {
    let start = Instant::now();
    let references = references::of_pod(pod)?;
    if references.is_empty() {
        return Ok(());
    }
    let outcome = prepare_all(context, pod, references).await;
    metrics::devices::observe_preparation("PrepareResources", outcome.is_err(), start.elapsed());
    outcome.map_err(|problem| format!("prepare dynamic resources: {problem}"))
}

async fn prepare_all(
    context: &Context,
    pod: &Pod,
    references: Vec<Reference>,
) -> Result<(), String> {
    // All checks come first: a pod that fails one has nothing to undo.
    let mut claims = Vec::new();
    for reference in references {
        let claim = claim(context, pod, &reference).await?;
        let drivers = claim.drivers.keys().map(|name| context.claims.driver(name));
        claims.push((drivers.collect::<Result<Vec<_>, String>>()?, claim));
    }
    for (drivers, claim) in claims {
        prepare_claim(context, pod, &claim, &drivers).await?;
    }
    Ok(())
}

/// A claim that the pod may use. One that it has used already is known without the API server.
async fn claim(context: &Context, pod: &Pod, reference: &Reference) -> Result<Claim, String> {
    let (namespace, name) = (pod.namespace().to_owned(), reference.claim.clone());
    let key = (namespace.clone(), name.clone());
    let known = context.claims.read(|claims| claims.0.get(&key).cloned());
    if let Some(known) = known.filter(|known| known.pods.contains(pod.uid())) {
        return Ok(known);
    }
    let found = context.client.get::<ResourceClaim>(&namespace, &name).await;
    let found =
        found.map_err(|error| format!("fetch ResourceClaim {name}: {}", error_chain(&error)))?;
    let drivers = references::drivers(pod, reference, &found)?;
    let drivers: BTreeMap<_, _> = drivers.into_iter().map(|name| (name, Vec::new())).collect();
    Ok(Claim { namespace, name, uid: found.uid().to_owned(), drivers, ..Claim::default() })
}

async fn prepare_claim(
    context: &Context,
    pod: &Pod,
    claim: &Claim,
    drivers: &[Arc<Driver>],
) -> Result<(), String> {
    let claims = &context.claims;
    let turn = claims.turn(claim);
    let _turn = turn.lock().await;
    let is_new = claims.read(|all| all.begin(pod.uid(), claim))?;
    // Before the first call, so that the next kubelet can undo it.
    claims.save().await?;
    if !is_new {
        return Ok(());
    }
    let mut devices = BTreeMap::new();
    for driver in drivers {
        devices.insert(driver.name.clone(), driver.prepare(claim.reference()).await?);
    }
    claims.read(|all| {
        if let Some(own) = all.0.get_mut(&(claim.namespace.clone(), claim.name.clone())) {
            own.drivers = devices;
            own.is_prepared = true;
        }
    });
    claims.save().await
}

/// Undoes the preparation of claims that only this pod uses.
pub async fn unprepare(context: &Context, uid: &str) -> Result<(), String> {
    let start = Instant::now();
    let own = |claims: &mut super::claims::PreparedClaims| -> Vec<Claim> {
        claims.0.values().filter(|claim| claim.pods.contains(uid)).cloned().collect()
    };
    let claims = context.claims.read(own);
    if claims.is_empty() {
        return Ok(());
    }
    let mut outcome = Ok(());
    for claim in claims {
        outcome = outcome.and(unprepare_claim(context, uid, &claim).await);
    }
    metrics::devices::observe_preparation("UnprepareResources", outcome.is_err(), start.elapsed());
    outcome.map_err(|problem| format!("unprepare dynamic resources: {problem}"))
}

async fn unprepare_claim(context: &Context, uid: &str, claim: &Claim) -> Result<(), String> {
    let claims = &context.claims;
    let turn = claims.turn(claim);
    let _turn = turn.lock().await;
    let key = (claim.namespace.clone(), claim.name.clone());
    // Another pod may have begun to use it.
    let is_shared = claims.read(|all| {
        let own = all.0.get_mut(&key);
        own.is_some_and(|own| own.pods.len() > 1 && own.pods.remove(uid))
    });
    if !is_shared {
        for name in claim.drivers.keys() {
            claims.driver(name)?.unprepare(claim.reference()).await?;
        }
        claims.read(|all| all.0.remove(&key));
    }
    claims.save().await
}
