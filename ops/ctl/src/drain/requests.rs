//! The API requests of a drain.

use std::collections::BTreeMap;

use clap::Args;
use http::{Method, Request, header};
use jiff::{Timestamp, fmt::rfc2822::DateTimeParser};
use kontiki_api::{
    drain::{ANNOTATION, Replacement},
    meta,
};
use kontiki_client::{Body, Error, client::escape};
use kontiki_command::{
    object::{items, selector_text, text},
    session::{Accept, Session},
};
use kontiki_json::{Value, json};

use super::plan::Owner;

#[derive(Args, Debug)]
pub(super) struct EvictionOptions {
    /// Seconds that each pod gets to exit; if negative, its own grace period
    #[arg(long, value_name = "SECONDS", default_value = "-1", allow_negative_numbers = true)]
    grace_period: i64,
    /// Delete pods without asking their disruption budgets, or waiting for copies of volumes
    #[arg(long)]
    pub(super) disable_eviction: bool,
}

/// The controllers that a round has read, by uid.
pub(super) type Owners = BTreeMap<String, Option<Owner>>;

pub(super) struct Api<'a>(pub(super) &'a Session);

impl Api<'_> {
    /// Returns a server's time, or the local time if the response has no valid `Date` header.
    /// Replacement requests expire by the server's clock, and this machine's clock may differ.
    pub(super) async fn now(&self) -> Result<Timestamp, Error> {
        let request = Request::get("/version").body(Body::empty()).expect("the path is valid");
        let response = self.0.client.send_request(request).await;
        let response =
            response.map_err(|error| Error::transport(error.to_string(), &*error, false))?;
        let date = response.headers().get(header::DATE);
        let time =
            date.and_then(|date| DateTimeParser::new().parse_timestamp(date.as_bytes()).ok());
        Ok(time.unwrap_or_else(Timestamp::now))
    }

    pub(super) async fn pods_of_node(
        &self,
        node: &str,
        labels: Option<&str>,
    ) -> Result<Vec<Value>, Error> {
        let fields = format!("spec.nodeName={node}");
        let fields = escape(&fields);
        let labels = escape(labels.unwrap_or_default());
        self.list(&format!("/api/v1/pods?fieldSelector={fields}&labelSelector={labels}")).await
    }

    async fn list(&self, uri: &str) -> Result<Vec<Value>, Error> {
        Ok(items(&self.0.get(uri, Accept::Json).await?["items"]).to_vec())
    }

    pub(super) async fn owner<'o>(
        &self,
        pod: &Value,
        known: &'o mut Owners,
    ) -> Result<Option<&'o Owner>, Error> {
        let Some(reference) = meta::controller_of(pod) else { return Ok(None) };
        let uid = text(&reference["uid"]);
        if !known.contains_key(uid) {
            known.insert(uid.to_owned(), self.read_owner(pod).await?);
        }
        Ok(known.get(uid).and_then(Option::as_ref))
    }

    async fn read_owner(&self, pod: &Value) -> Result<Option<Owner>, Error> {
        let Some(object) = self.controller(pod).await? else { return Ok(None) };
        if object["kind"] == "Deployment" || meta::is_deleting(&object) {
            return Ok(None);
        }
        let above = self.controller(&object).await?;
        let recreates = above.is_some_and(|above| above["spec"]["strategy"]["type"] == "Recreate");
        let labels = selector_text(&object["spec"]["selector"]).unwrap_or_default();
        let uri = format!("{}?labelSelector={}", pods_uri(pod), escape(&labels));
        let mut pods = self.list(&uri).await?;
        let uid = meta::uid(&object);
        pods.retain(|pod| meta::controller_of(pod).is_some_and(|owner| text(&owner["uid"]) == uid));
        Ok(Some(Owner { object, recreates, pods }))
    }

    /// Fetches an object's controller, if it is a Deployment, ReplicaSet or ReplicationController
    /// that still exists.
    async fn controller(&self, object: &Value) -> Result<Option<Value>, Error> {
        let Some(reference) = meta::controller_of(object) else { return Ok(None) };
        let (group, resource) = match (text(&reference["apiVersion"]), text(&reference["kind"])) {
            ("apps/v1", "Deployment") => ("/apis/apps/v1", "deployments"),
            ("apps/v1", "ReplicaSet") => ("/apis/apps/v1", "replicasets"),
            ("v1", "ReplicationController") => ("/api/v1", "replicationcontrollers"),
            _ => return Ok(None),
        };
        let namespace = meta::namespace(object);
        let name = escape(text(&reference["name"]));
        let found =
            self.0.find(&format!("{group}/namespaces/{namespace}/{resource}/{name}")).await?;
        Ok(found.filter(|found| meta::uid(found) == text(&reference["uid"])))
    }

    pub(super) async fn request(&self, pod: &Value, replacement: Replacement) -> Result<(), Error> {
        let annotations = json!({ ANNOTATION: replacement.to_string() });
        let patch = json!({ "metadata": { "uid": meta::uid(pod), "annotations": annotations } });
        let uri = format!("{}/{}", pods_uri(pod), meta::name(pod));
        self.0.send(Method::PATCH, &uri, "application/merge-patch+json", &patch).await.map(drop)
    }

    pub(super) async fn evict(&self, pod: &Value, options: &EvictionOptions) -> Result<(), Error> {
        let uri = format!("{}/{}", pods_uri(pod), meta::name(pod));
        let mut deletion = json!({ "preconditions": { "uid": meta::uid(pod) } });
        if options.grace_period >= 0 {
            deletion["gracePeriodSeconds"] = json!(options.grace_period);
        }
        let (method, uri, body) = if options.disable_eviction {
            (Method::DELETE, uri, deletion)
        } else {
            let eviction = json!({
                "apiVersion": "policy/v1", "kind": "Eviction", "deleteOptions": deletion,
                "metadata": { "namespace": meta::namespace(pod), "name": meta::name(pod) },
            });
            (Method::POST, format!("{uri}/eviction"), eviction)
        };
        self.0.send(method, &uri, "application/json", &body).await.map(drop)
    }
}

fn pods_uri(pod: &Value) -> String {
    format!("/api/v1/namespaces/{}/pods", meta::namespace(pod))
}

/// Returns the message for a temporary error, or `None` for an error that ends the drain.
pub(super) fn reason_to_retry(error: &Error) -> Option<String> {
    let may_pass = error.is_transient()
        || error.is_not_found()
        || error.is_conflict()
        || error.has_cause("NamespaceTerminating");
    // Only the Status cause names the PodDisruptionBudget.
    let cause = match error {
        Error::Api { details, .. } => {
            details.causes.iter().flatten().find_map(|cause| cause.message.clone())
        }
        _ => None,
    };
    may_pass.then(|| cause.unwrap_or_else(|| error.to_string()))
}
