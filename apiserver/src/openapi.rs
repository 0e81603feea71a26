//! Serves the OpenAPI documents: those of this server, and those of aggregated API servers.

use http::{HeaderValue, Response, StatusCode, header};
use kontiki_json::Value;
use kontiki_resources::openapi;

use crate::{
    aggregation::openapi as aggregated,
    response::{self, Body},
    server_state::ServerState,
};

/// Serves `/openapi/...`, given the rest of the path; `None` if there is no such document.
pub(crate) async fn serve(
    state: &ServerState,
    path: &[&str],
    accept: &str,
) -> Option<Response<Body>> {
    if let ["v3", "apis", group, version] = path
        && let Some(registered) = state.aggregated.find(state.aggregation_network(), group, version)
    {
        return Some(match aggregated::document(state.aggregation_network(), &registered).await {
            Ok(document) => response::json(StatusCode::OK, document),
            Err(reason) => response::text(StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")),
        });
    }
    let (catalogue, others) =
        (state.caches.catalogue(), state.aggregated.all(state.aggregation_network()));
    let document = if path == ["v2"] && !others.is_empty() {
        let own = openapi::document(&catalogue, path, "")?;
        state
            .aggregated
            .swagger
            .get(state.aggregation_network(), &own, &others)
            .await
            .document(accept)
    } else {
        openapi::document(&catalogue, path, accept)?
    };
    if path == ["v3"] && !others.is_empty() {
        let mut index = Value::parse(&document.bytes).unwrap_or_default();
        aggregated::merge_index(&mut index, &others);
        return Some(response::value(StatusCode::OK, &index));
    }
    let mut response =
        response::typed(StatusCode::OK, document.media_type, Body::full(document.bytes));
    let Some(hash) = document.hash else { return Some(response) };
    let headers = response.headers_mut();
    if let Ok(tag) = HeaderValue::from_bytes(format!("\"{hash}\"").as_bytes()) {
        headers.insert(header::ETAG, tag);
    }
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("public"));
    Some(response)
}
