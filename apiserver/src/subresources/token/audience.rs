//! The audiences that a node may request tokens for: those that the pod's volumes need.

use kontiki_access::authz::Attributes;
use kontiki_api::{Status, meta};
use kontiki_json::Value;

use crate::{request_context::RequestContext, server_state::ServerState};

/// The verb by which a role allows nodes other audiences.
const VERB: &str = "request-serviceaccounts-token-audience";

/// Checks the audience in a node's token request for a pod.
pub(super) async fn check(
    state: &ServerState,
    context: &RequestContext,
    request: &Value,
    pod: &Value,
) -> Result<(), Status> {
    let refused = |why: &str| Status::forbidden("", "serviceaccounts", &context.info.name, why);
    let audiences = request["spec"]["audiences"].as_array().map_or(&[][..], Vec::as_slice);
    let audience = match audiences {
        [] => "",
        [one] => one.as_str().unwrap_or_default(),
        _ => return Err(refused("node may only request 0 or 1 audiences")),
    };
    for volume in pod["spec"]["volumes"].as_array().into_iter().flatten() {
        if is_projected(volume, audience) || driver_needs(state, pod, volume, audience).await? {
            return Ok(());
        }
    }
    let attributes = Attributes {
        verb: VERB,
        resource: audience,
        subresource: "",
        ..Attributes::from_request(&context.user, &context.info)
    };
    if state.reader().allows(&attributes).await {
        return Ok(());
    }
    Err(refused(&format!(
        "audience {audience:?} not found in pod spec volume, {} is not authorized to request tokens for this audience",
        context.user.name
    )))
}

/// Whether a projected volume has a token for the audience.
fn is_projected(volume: &Value, audience: &str) -> bool {
    let mut sources = volume["projected"]["sources"].as_array().into_iter().flatten();
    sources.any(|source| has_audience(&source["serviceAccountToken"], audience))
}

/// Whether a token projection or a token request is for the audience.
fn has_audience(token: &Value, audience: &str) -> bool {
    token.is_object() && token["audience"].as_str().unwrap_or_default() == audience
}

/// Whether the CSI driver of a volume wants tokens for the audience.
async fn driver_needs(
    state: &ServerState,
    pod: &Value,
    volume: &Value,
    audience: &str,
) -> Result<bool, Status> {
    let Some(driver) = driver(state, pod, volume).await? else { return Ok(false) };
    let found = state.get_latest("storage.k8s.io", "csidrivers", "", &driver).await?;
    let Some(driver) = found.map(|found| found.value()) else { return Ok(false) };
    let mut requests = driver["spec"]["tokenRequests"].as_array().into_iter().flatten();
    Ok(requests.any(|request| has_audience(request, audience)))
}

/// The CSI driver of a volume: inline, or that of the PersistentVolume that its claim is bound to.
async fn driver(
    state: &ServerState,
    pod: &Value,
    volume: &Value,
) -> Result<Option<String>, Status> {
    if let Some(driver) = volume["csi"]["driver"].as_str() {
        return Ok(Some(driver.to_owned()));
    }
    let claim = match volume["persistentVolumeClaim"]["claimName"].as_str() {
        Some(claim) => claim.to_owned(),
        None if volume["ephemeral"].is_object() => {
            format!("{}-{}", meta::name(pod), volume["name"].as_str().unwrap_or_default())
        }
        None => return Ok(None),
    };
    let namespace = meta::namespace(pod);
    let found = state.get_latest("", "persistentvolumeclaims", namespace, &claim).await?;
    let Some(claim) = found.map(|found| found.value()) else { return Ok(None) };
    let Some(name) = claim["spec"]["volumeName"].as_str() else { return Ok(None) };
    let found = state.get_latest("", "persistentvolumes", "", name).await?;
    let driver =
        found.and_then(|found| found.value()["spec"]["csi"]["driver"].as_str().map(str::to_owned));
    Ok(driver)
}

#[cfg(test)]
mod tests {
    use kontiki_json::json;

    use super::*;

    #[test]
    fn projected_tokens_allow_their_own_audience_only() {
        let volume = json!({"name": "t", "projected": {"sources": [
            {"configMap": {"name": "c"}},
            {"serviceAccountToken": {"path": "a", "audience": "vault"}},
        ]}});
        assert!(is_projected(&volume, "vault"));
        assert!(!is_projected(&volume, ""));
        assert!(!is_projected(&volume, "other"));
        let default = json!({"projected": {"sources": [{"serviceAccountToken": {"path": "a"}}]}});
        assert!(is_projected(&default, ""));
    }
}
