//! Asks the API server for what a plan needs besides the cache.

use http::Method;
use kontiki_client::{Client, Error};
use kontiki_json::{Value, json};

use crate::{
    controller::{Query, QueryResults},
    documents, live_owners, namespace_content as content,
};

pub(super) async fn ask(client: &Client, query: Option<Query>) -> Result<QueryResults, Error> {
    let mut results = QueryResults::default();
    match query {
        None => {}
        Some(Query::NamespaceContent(namespace)) => {
            results.content = Some(content::list(client, &namespace).await?);
        }
        Some(Query::Access(reviews)) => {
            for review in reviews {
                results.allowed.push(is_allowed(client, &review).await?);
            }
        }
        Some(Query::Owners(paths)) => results.owners = live_owners::get(client, paths).await?,
        Some(Query::Documents(documents)) => {
            results.responses = documents::get(client, documents).await;
        }
    }
    Ok(results)
}

async fn is_allowed(client: &Client, spec: &Value) -> Result<bool, Error> {
    const PATH: &str = "/apis/authorization.k8s.io/v1/subjectaccessreviews";
    let review = json!({
        "apiVersion": "authorization.k8s.io/v1", "kind": "SubjectAccessReview", "spec": spec,
    });
    let body = ("application/json", review.to_vec());
    let response = client.call(Method::POST, PATH, Some(body)).await?;
    let review = Value::parse(&response.body)
        .map_err(|error| Error::InvalidRequest(format!("{PATH}: {error}")))?;
    Ok(review["status"]["allowed"] == true)
}
