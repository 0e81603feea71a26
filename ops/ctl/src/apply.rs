//! `kontiki apply`: creates objects from files or updates them, without fields that the files omit.
//!
//! The last applied configuration is in kubectl's annotation, so that both tools can be used on one
//! object. An update is a three-way patch ([`patch`]) of that, the file and the live object.

mod patch;

use std::{path::PathBuf, process::ExitCode};

use anyhow::{Context, Result, bail, ensure};
use clap::{Args, ValueEnum};
use http::Method;
use kontiki_api::schema::Schema;
use kontiki_command::{
    error_line,
    render::{qualified_name, yaml},
    session::{Catalogue, ConnectionArguments, Manifest, Resource, Session, read_manifests},
};
use kontiki_json::Value;

const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

#[derive(Args, Debug)]
pub struct Arguments {
    #[command(flatten)]
    connection: ConnectionArguments,
    /// Files or folders; - is stdin
    #[arg(short, long, value_name = "FILE", required = true)]
    filename: Vec<PathBuf>,
    /// Let the server check everything, but store nothing
    #[arg(long, value_enum, default_value = "none", num_args = 0..=1, default_missing_value = "server")]
    dry_run: DryRun,
    /// How unknown and duplicate fields are treated
    #[arg(long, value_enum, default_value = "strict")]
    validate: Validate,
    /// How to print what was applied
    #[arg(short, long, value_enum)]
    output: Option<Format>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum DryRun {
    None,
    Server,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Validate {
    Strict,
    Warn,
    Ignore,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Format {
    Name,
    Json,
    Yaml,
}

pub async fn run(arguments: Arguments) -> Result<ExitCode> {
    let manifests = read_manifests(&arguments.filename)?;
    let session = arguments.connection.open()?;
    let mut catalogue = session.catalogue().await?;
    let mut code = ExitCode::SUCCESS;
    for manifest in manifests {
        if let Err(error) = apply(&session, &arguments, &mut catalogue, manifest).await {
            session.output.note(&error_line(&error));
            code = ExitCode::FAILURE;
        }
    }
    Ok(code)
}

/// What was done to an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    Created,
    Configured,
    Unchanged,
}

async fn apply(
    session: &Session,
    arguments: &Arguments,
    catalogue: &mut Catalogue,
    manifest: Manifest,
) -> Result<()> {
    let resource = match catalogue.find_kind(manifest.api_version(), manifest.kind()) {
        Ok(resource) => resource.clone(),
        // A manifest before this one may have defined the kind.
        Err(_) => {
            *catalogue = session.catalogue().await?;
            let found = catalogue.find_kind(manifest.api_version(), manifest.kind());
            found.with_context(|| format!("unable to recognize {:?}", manifest.source))?.clone()
        }
    };
    ensure!(!manifest.name().is_empty(), "{}: metadata.name: Required value", manifest.source);
    let source = manifest.source.clone();
    let modified = annotated(session, &resource, manifest)?;
    let written = write(session, arguments.validate, arguments.dry_run, &resource, &modified);
    let written = written.await.map_err(|error| {
        with_source(if resource.kind == "Secret" { without_patch(error) } else { error }, &source)
    })?;
    report(session, arguments, &written.object, written.change())
}

/// An object before and after it was applied.
pub struct Written {
    /// `None` if it did not exist.
    pub live: Option<Value>,
    pub object: Value,
}

impl Written {
    /// A dry run does not change the resourceVersion, so the whole objects are compared.
    fn change(&self) -> Change {
        match &self.live {
            None => Change::Created,
            Some(live) if *live == self.object => Change::Unchanged,
            Some(_) => Change::Configured,
        }
    }
}

/// Applies the result of [`annotated`] without storing anything.
pub async fn dry_run(
    session: &Session,
    resource: &Resource,
    modified: &Value,
) -> Result<Written, kontiki_client::Error> {
    write(session, Validate::Strict, DryRun::Server, resource, modified).await
}

/// Adds the file to an error of the server, in kubectl's form.
pub fn with_source(error: kontiki_client::Error, source: &str) -> anyhow::Error {
    match error {
        kontiki_client::Error::Api { code, reason, message, details } => {
            let message = format!("error when applying {source:?}: {message}");
            kontiki_client::Error::Api { code, reason, message, details }.into()
        }
        other => other.into(),
    }
}

/// The server quotes a patch that it cannot decode, and that of a Secret has its values.
pub fn without_patch(mut error: kontiki_client::Error) -> kontiki_client::Error {
    if let kontiki_client::Error::Api { message, .. } = &mut error
        && let Some((_, quoted)) = message.split_once("patch: Invalid value: ")
    {
        let (_, cause) = quoted.rsplit_once("}: ").unwrap_or_default();
        *message = format!("the object is invalid: {cause}");
    }
    error
}

/// The manifest with its namespace and the annotation.
pub fn annotated(session: &Session, resource: &Resource, manifest: Manifest) -> Result<Value> {
    if let (true, true, Some(own)) =
        (resource.namespaced, session.namespace_given, manifest.namespace())
    {
        ensure!(
            own == session.namespace,
            "the namespace from the provided object \"{own}\" does not match the namespace \
             \"{}\". You must pass '--namespace={own}' to perform this operation.",
            session.namespace
        );
    }
    let mut object = manifest.object;
    let metadata = object["metadata"].as_object_mut().context("metadata is no map")?;
    if !resource.namespaced {
        // Helm charts set one on every object.
        metadata.shift_remove("namespace");
    } else if metadata.get("namespace").is_none_or(Value::is_null) {
        metadata.insert("namespace".to_owned(), Value::from(session.namespace.as_str()));
    }
    set_last_applied(&mut object).with_context(|| {
        format!("error validating {:?}: error validating data", manifest.source)
    })?;
    Ok(object)
}

/// Sets the annotation to the object without the annotation.
fn set_last_applied(object: &mut Value) -> Result<()> {
    let annotations = &mut object["metadata"]["annotations"];
    match annotations {
        Value::Null => {}
        Value::Object(annotations) => drop(annotations.shift_remove(LAST_APPLIED)),
        other => bail!(
            "invalid type for io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta.annotations: got \
             {other}, expected \"map\""
        ),
    }
    let text = format!("{object}\n");
    object["metadata"]["annotations"][LAST_APPLIED] = Value::from(text);
    Ok(())
}

async fn write(
    session: &Session,
    validate: Validate,
    dry_run: DryRun,
    resource: &Resource,
    modified: &Value,
) -> Result<Written, kontiki_client::Error> {
    let metadata = &modified["metadata"];
    let namespace = metadata["namespace"].as_str().unwrap_or_default();
    let uri = resource.object(namespace, metadata["name"].as_str().unwrap_or_default());
    let mut query = format!("fieldManager=kontiki-client-side-apply&fieldValidation={validate:?}");
    if dry_run == DryRun::Server {
        query.push_str("&dryRun=All");
    }
    let Some(live) = session.find(&uri).await? else {
        let uri = format!("{}?{query}", resource.collection(Some(namespace)));
        let created = session.send(Method::POST, &uri, "application/json", modified).await?;
        return Ok(Written { live: None, object: created });
    };
    let original = live["metadata"]["annotations"][LAST_APPLIED]
        .as_str()
        .and_then(|text| serde_json::from_str(text).ok())
        .unwrap_or_default();
    let schema = Schema::builtin();
    let kind = schema.kind(&resource.group, &resource.version, &resource.kind);
    let patch = patch::three_way(schema, kind, &original, modified, &live);
    if patch.as_object().is_none_or(kontiki_json::Map::is_empty) {
        return Ok(Written { object: live.clone(), live: Some(live) });
    }
    let content_type = match kind {
        Some(_) => "application/strategic-merge-patch+json",
        None => "application/merge-patch+json",
    };
    let patched =
        session.send(Method::PATCH, &format!("{uri}?{query}"), content_type, &patch).await?;
    Ok(Written { live: Some(live), object: patched })
}

fn report(session: &Session, arguments: &Arguments, object: &Value, change: Change) -> Result<()> {
    let change = match change {
        Change::Created => "created",
        Change::Configured => "configured",
        Change::Unchanged => "unchanged",
    };
    let dry = if arguments.dry_run == DryRun::Server { " (server dry run)" } else { "" };
    match arguments.output {
        None => session.output.line(&format!("{} {change}{dry}", qualified_name(object))),
        Some(Format::Name) => session.output.line(&qualified_name(object)),
        Some(Format::Json) => session.output.line(&format!("{object:#}")),
        Some(Format::Yaml) => session.output.data(&format!("---\n{}", yaml(object)?)),
    }
}

#[cfg(test)]
mod tests {
    use kontiki_json::json;

    use super::*;

    #[test]
    fn invalid_annotations_are_refused() {
        for annotations in [json!("text"), json!(["a"]), json!(5), json!(true)] {
            let mut object = json!({"metadata": {"name": "a", "annotations": annotations}});
            let error = set_last_applied(&mut object).unwrap_err().to_string();
            assert!(error.contains("ObjectMeta.annotations: got"), "{error}");
        }
    }

    #[test]
    fn last_applied_annotation_does_not_contain_itself() {
        let mut object = json!({"kind": "A", "metadata": {"annotations": null}});
        set_last_applied(&mut object).unwrap();
        let text = object["metadata"]["annotations"][LAST_APPLIED].as_str().unwrap().to_owned();
        assert_eq!(text, "{\"kind\":\"A\",\"metadata\":{\"annotations\":null}}\n");
        set_last_applied(&mut object).unwrap();
        let text = object["metadata"]["annotations"][LAST_APPLIED].as_str().unwrap();
        assert_eq!(text, "{\"kind\":\"A\",\"metadata\":{\"annotations\":{}}}\n");
    }
}
