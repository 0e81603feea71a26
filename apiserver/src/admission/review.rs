//! A request as policies and webhooks see it: in the version of the resource that they match.

use std::{borrow::Cow, sync::Arc};

use kontiki_api::{
    Status,
    catalogue::{ApiResource, GroupVersion},
    schema::Schema,
    selector::Labels,
};
use kontiki_json::{Value, json};
use kontiki_resources::conversion;

use super::{
    Attributes, Operation, access_checks::AccessChecks, match_resources::Request, policies::GROUP,
};
use crate::{
    cache::object::Object,
    cluster_reader::ClusterReader,
    conversion_webhooks::Fallback,
    scale_object::{replicas_mut, scale_of, without_zero_replicas},
};

/// A request under review.
pub(super) struct Review<'a> {
    pub(super) cluster: ClusterReader<'a>,
    pub(super) attributes: &'a Attributes<'a>,
    /// The requested resource, followed by the equivalent resources that serve the same objects.
    pub(super) resources: Vec<Arc<ApiResource>>,
    /// The object's namespace. For a Namespace, this is its own name.
    pub(super) namespace: &'a str,
    /// The authorizer for CEL expressions. They must be evaluated inside its `settle` method.
    pub(super) access: AccessChecks<'a>,
    /// The namespace as stored.
    stored_namespace: Option<Arc<Object>>,
}

/// The labels of a namespace that was not found.
static NO_LABELS: Value = Value::Null;

impl<'a> Review<'a> {
    /// Prepares the review of a request, or returns `None` if `may_match` rules it out. Requests
    /// for policies and webhook configurations are exempt, so that a broken configuration can
    /// always be removed.
    pub(super) async fn for_request(
        cluster: ClusterReader<'a>,
        attributes: &'a Attributes<'a>,
        may_match: impl Fn(&Request<'_>) -> bool,
    ) -> Result<Option<Review<'a>>, Status> {
        let is_exempt = *attributes.resource.row.group == *GROUP;
        let is_gone = attributes.operation == Operation::Delete && attributes.old.is_none();
        if is_exempt || is_gone {
            return Ok(None);
        }
        let mut review = Review::new(cluster, attributes);
        if !may_match(&review.request()) {
            return Ok(None);
        }
        if !review.namespace.is_empty() {
            let name = review.namespace;
            review.stored_namespace = cluster.get_latest("", "namespaces", "", name).await?;
        }
        Ok(Some(review))
    }

    fn new(cluster: ClusterReader<'a>, attributes: &'a Attributes<'a>) -> Review<'a> {
        let own = &attributes.resource.row;
        let same = cluster.caches.equivalents(attributes.resource).into_iter();
        let others = same.map(|other| other.row.clone()).filter(|row| {
            (&row.group, &row.version, &row.resource) != (&own.group, &own.version, &own.resource)
        });
        let namespace =
            if is_namespace(attributes) { attributes.name } else { attributes.namespace };
        Review {
            cluster,
            attributes,
            resources: std::iter::once(own.clone()).chain(others).collect(),
            namespace,
            access: AccessChecks::new(cluster, &attributes.writer.user),
            stored_namespace: None,
        }
    }

    /// The request as rules and selectors see it.
    pub(super) fn request(&self) -> Request<'_> {
        self.request_with(self.attributes.object)
    }

    /// Like `request`, but with a mutated object.
    pub(super) fn request_with<'o>(&'o self, object: &'o Value) -> Request<'o> {
        let attributes = self.attributes;
        // A namespace that is written may have new labels.
        let written = is_namespace(attributes)
            && attributes.subresource.is_empty()
            && attributes.operation != Operation::Delete;
        let labels: Option<&dyn Labels> = match &self.stored_namespace {
            _ if written => Some(&object["metadata"]["labels"]),
            _ if self.namespace.is_empty() => None,
            Some(namespace) => Some(&namespace.labels),
            None => Some(&NO_LABELS),
        };
        Request {
            operation: attributes.operation,
            resources: &self.resources,
            subresource: attributes.subresource,
            namespace: self.namespace,
            name: attributes.name,
            namespace_labels: labels,
            object,
            old: attributes.old,
        }
    }

    /// The namespace of the object; null if it has none.
    pub(super) fn namespace_object(&self) -> Value {
        match &self.stored_namespace {
            Some(namespace) if !is_namespace(self.attributes) => namespace.value(),
            _ => Value::Null,
        }
    }

    /// Converts the object to the version at `version_index`. For `/scale` it returns the Scale.
    pub(super) fn converted<'o>(&self, object: &'o Value, version_index: usize) -> Cow<'o, Value> {
        let scale = self.resources[0].scale.as_ref();
        if let Some(paths) = scale.filter(|_| self.attributes.subresource == "scale") {
            return Cow::Owned(without_zero_replicas(scale_of(object, paths)));
        }
        if version_index == 0 || object.is_null() {
            return Cow::Borrowed(object);
        }
        Cow::Owned(self.convert(&self.resources[0], &self.resources[version_index], object))
    }

    /// Converts a mutated object from the version at `version_index` back to the request's version,
    /// and sets its defaults. Also returns the messages for unknown fields.
    pub(super) fn completed(
        &self,
        object: Value,
        version_index: usize,
    ) -> Result<(Value, Vec<String>), String> {
        let row = &*self.resources[version_index];
        let subresource = self.attributes.subresource;
        if self.attributes.operation == Operation::Connect {
            // Options of connections have no schema.
            return Ok((object, Vec::new()));
        }
        if let Some(paths) = self.resources[0].scale.as_ref().filter(|_| subresource == "scale") {
            let mut changed = self.attributes.object.clone();
            let replicas = object["spec"]["replicas"].as_i64().unwrap_or(0);
            *replicas_mut(&mut changed, paths) = replicas.into();
            return Ok((changed, Vec::new()));
        }
        let (version, written) = written_kind(row, subresource);
        // The strategy has the schema of the request's version only.
        let patched = (row.schema.is_some() && version_index == 0).then(|| object.clone());
        let normalized = match &row.schema {
            Some(schema) => schema.normalize(object, false),
            None => {
                let schema = Schema::builtin();
                let kind = schema.kind(&version.group, &version.version, written);
                let kind = kind.ok_or_else(|| format!("Resource kind {written} not found"))?;
                schema.normalize(kind, object)
            }
        };
        let (mut object, unknown) = normalized.map_err(|error| error.0)?;
        if *written != *row.kind {
            return Ok((object, unknown));
        }
        if version_index > 0 {
            object = self.convert(row, &self.resources[0], &object);
        }
        let strategy = &self.attributes.resource.strategy;
        strategy.set_defaults(&mut object);
        if let Some(patched) = patched {
            strategy.restore_nulls(&mut object, &patched);
        }
        Ok((object, unknown))
    }

    /// Converts an object between two versions of its resource. A conversion that needs a webhook
    /// returns null until [`Review::complete`] has run.
    fn convert(&self, from: &ApiResource, to: &ApiResource, object: &Value) -> Value {
        if self.attributes.resource.converted.is_some() {
            let convert = self.attributes.writer.conversions.convert();
            return convert(object, &from.api_version(), &to.api_version()).unwrap_or_default();
        }
        let mut object = object.clone();
        if to.schema.is_some() {
            // Without a conversion webhook, versions of a custom resource differ only in
            // `apiVersion`.
            object["apiVersion"] = to.api_version().into();
        } else {
            conversion::convert(&from.api_version(), &to.api_version(), &mut object);
        }
        object
    }

    /// Calls conversion webhooks for the pending conversions. Returns true if there were any, in
    /// which case the caller must repeat the step that needed them.
    pub(super) async fn complete(&self) -> Result<bool, Status> {
        let conversions = &self.attributes.writer.conversions;
        let complete = self.cluster.converters.complete(conversions, Fallback::Fail).await;
        complete.map_err(|status| Status::internal_error(&status.message))
    }

    /// Converts the request's new and old object to the API version at `version_index`, calling the
    /// conversion webhook if needed.
    pub(super) async fn prepare(&self, object: &Value, version_index: usize) -> Result<(), Status> {
        if self.attributes.resource.converted.is_none() {
            return Ok(());
        }
        loop {
            self.converted(object, version_index);
            self.attributes.old.map(|old| self.converted(old, version_index));
            if !self.complete().await? {
                return Ok(());
            }
        }
    }

    /// The request without its objects: the variable `request` of expressions.
    pub(super) fn admission_request(&self, version_index: usize) -> Value {
        let Attributes { operation, subresource, name, writer, .. } = self.attributes;
        let own = &*self.resources[0];
        let matched = &*self.resources[version_index];
        let mut request = json!({
            "kind": kind(matched, subresource),
            "resource": resource(matched),
            "requestKind": kind(own, subresource),
            "requestResource": resource(own),
            "operation": operation.name(),
            "userInfo": {"username": writer.user.name},
            "dryRun": writer.dry_run,
            "options": options(*operation, &writer.options, writer.dry_run),
        });
        let texts = [
            ("subResource", *subresource),
            ("requestSubResource", *subresource),
            ("name", *name),
            ("namespace", self.namespace),
        ];
        for (field, text) in texts.into_iter().filter(|(_, text)| !text.is_empty()) {
            request[field] = text.into();
        }
        let user = &mut request["userInfo"];
        if !writer.user.uid.is_empty() {
            user["uid"] = writer.user.uid.as_str().into();
        }
        if !writer.user.groups.is_empty() {
            user["groups"] = json!(writer.user.groups);
        }
        if !writer.user.extra.is_empty() {
            user["extra"] = json!(writer.user.extra);
        }
        request
    }
}

/// The options of the request.
fn options(operation: Operation, given: &Value, dry_run: bool) -> Value {
    let kind = match operation {
        Operation::Create => "CreateOptions",
        Operation::Update => "UpdateOptions",
        Operation::Delete => "DeleteOptions",
        Operation::Connect => return Value::Null,
    };
    let mut options = json!({"apiVersion": "meta.k8s.io/v1", "kind": kind});
    for (name, value) in given.as_object().into_iter().flatten() {
        options[name] = value.clone();
    }
    if dry_run {
        options["dryRun"] = json!(["All"]);
    }
    options
}

fn is_namespace(attributes: &Attributes<'_>) -> bool {
    let row = &attributes.resource.row;
    row.group.is_empty() && *row.resource == *"namespaces"
}

fn resource(row: &ApiResource) -> Value {
    json!({"group": &*row.group, "version": &*row.version, "resource": &*row.resource})
}

/// The kind of the object that is written.
fn kind(row: &ApiResource, subresource: &str) -> Value {
    let (version, kind) = written_kind(row, subresource);
    json!({"group": &*version.group, "version": &*version.version, "kind": kind})
}

fn written_kind<'r>(row: &'r ApiResource, subresource: &str) -> (GroupVersion, &'r str) {
    let found = row.subresource(subresource);
    let own = found.and_then(|found| found.group_version.clone());
    let kind = found.map_or(&row.kind, |found| &found.kind);
    (own.unwrap_or_else(|| row.group_version()), kind)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_those_of_the_operation() {
        let given = json!({"fieldManager": "kubectl"});
        assert_eq!(
            options(Operation::Create, &given, true),
            json!({
                "apiVersion": "meta.k8s.io/v1", "kind": "CreateOptions", "fieldManager": "kubectl",
                "dryRun": ["All"],
            })
        );
        assert_eq!(options(Operation::Connect, &given, false), Value::Null);
    }
}
