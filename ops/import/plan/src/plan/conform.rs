//! Brings built-in objects into the form that Kontiki stores, and reports the fields that it lacks.
//!
//! Controllers compare templates to decide on a rollout, so every copy of a template gets the same
//! treatment, also the one in the opaque data of a ControllerRevision.

use std::collections::{BTreeMap, HashMap};

use kontiki_api::{
    catalogue::{ApiResource, Catalogue},
    meta,
    schema::Schema,
};
use kontiki_command::object::text;
use kontiki_json::{Value, json};
use kontiki_resources::kinds;

use crate::{
    findings::{Finding, accept, listed},
    settings::is_among,
    snapshot::{Imported, Snapshot, full_name},
};

/// Versions that Kontiki does not serve, and whose fields have the places that they have in `v1`.
const LIKE_V1: &str = "
    admissionregistration.k8s.io/v1alpha1 admissionregistration.k8s.io/v1beta1
    flowcontrol.apiserver.k8s.io/v1beta3 networking.k8s.io/v1beta1 resource.k8s.io/v1beta2
    storage.k8s.io/v1beta1";

/// The stored versions of the built-in resources, by the names of the resources.
pub(super) struct Rows(HashMap<String, ApiResource>);

impl Rows {
    pub(super) fn new() -> Rows {
        let catalogue = Catalogue::builtin();
        let rows = catalogue.resources().iter();
        let stored =
            rows.filter(|row| row.storage_version.is_none() && row.supports(None, "watch"));
        Rows(stored.map(|row| (row.resource.to_string(), (**row).clone())).collect())
    }

    /// The row under which Kontiki can store a built-in object.
    pub(super) fn find(&self, imported: &Imported) -> Option<&ApiResource> {
        let row = self.0.get(&imported.resource).filter(|row| row.group == imported.group)?;
        let api_version = text(&imported.object["apiVersion"]);
        let is_ours = api_version.rsplit('/').next() == Some(&*row.version);
        (is_ours || is_among(LIKE_V1, api_version)).then_some(row)
    }
}

pub(super) fn apply(snapshot: &mut Snapshot, findings: &mut Vec<Finding>) {
    let rows = Rows::new();
    let mut lost: BTreeMap<String, Vec<String>> = BTreeMap::new();
    let mut invalid = Vec::new();
    for imported in snapshot.objects.iter_mut().filter(|imported| !imported.is_custom) {
        let Some(row) = rows.find(imported) else { continue };
        let name = full_name(&imported.object);
        let mut object = imported.object.take();
        rename_version(&mut object, &row.api_version());
        match conform(row, object) {
            Ok((object, unknown)) => {
                imported.object = object;
                // Kontiki's controllers and nodes write the status anew, and Events are history.
                let matters = |path: &&String| !path.starts_with("status") && row.kind != "Event";
                for path in unknown.iter().filter(matters) {
                    let field = format!("{}.{}", row.kind, without_indexes(path));
                    lost.entry(field).or_default().push(name.clone());
                }
            }
            Err(error) => invalid.push(format!("{} {name} ({error})", row.kind)),
        }
        if imported.is("controllerrevisions") {
            conform_revision(&mut imported.object, &rows);
        }
    }
    snapshot.objects.retain(|imported| !imported.object.is_null());
    let lost = lost.into_iter().map(|(field, names)| match names.len() {
        1 => format!("{field} (in {})", names[0]),
        number => format!("{field} (in {} and {} more)", names[0], number - 1),
    });
    let lost: Vec<String> = lost.collect();
    if !lost.is_empty() {
        findings.push(Finding::opens(
            accept::FIELDS,
            format!("Kontiki lacks these fields, and drops them: {}.", lost.join(", ")),
            "Make sure that the objects work without them.",
        ));
    }
    findings.extend(listed(invalid).map(|names| {
        Finding::blocker(
            format!("Kontiki cannot read {names}."),
            "Correct or delete those objects.",
        )
    }));
}

/// Returns the object with Kontiki's defaults, and the paths of its unknown fields.
fn conform(row: &ApiResource, object: Value) -> Result<(Value, Vec<String>), String> {
    let schema = Schema::builtin();
    let kind = schema.kind(&row.group, &row.version, &row.kind).ok_or("its kind has no schema")?;
    let (mut object, unknown) =
        schema.normalize_with_paths(kind, object).map_err(|error| error.to_string())?;
    kinds::strategy(&row.group, &row.resource).set_defaults(&mut object);
    // Defaults are appended, and stored objects have their fields in the schema's order.
    let (object, _) =
        schema.normalize_with_paths(kind, object).map_err(|error| error.to_string())?;
    Ok((object, unknown))
}

fn rename_version(object: &mut Value, api_version: &str) {
    if object["apiVersion"] == api_version {
        return;
    }
    object["apiVersion"] = api_version.into();
    let entries = object.pointer_mut("/metadata/managedFields").and_then(Value::as_array_mut);
    for entry in entries.into_iter().flatten() {
        entry["apiVersion"] = api_version.into();
    }
}

/// Treats the template in a revision like that of its owner. Operators keep other data in revisions.
fn conform_revision(revision: &mut Value, rows: &Rows) {
    let owner = meta::controller_of(revision).unwrap_or_default();
    let resource = match (text(&owner["apiVersion"]), text(&owner["kind"])) {
        ("apps/v1", "DaemonSet") => "daemonsets",
        ("apps/v1", "StatefulSet") => "statefulsets",
        _ => return,
    };
    let Some(template) = revision.pointer_mut("/data/spec/template") else { return };
    let owner = json!({"spec": {"template": template.clone()}});
    if let Ok((mut owner, _)) = conform(&rows.0[resource], owner) {
        *template = owner["spec"]["template"].take();
        template["$patch"] = "replace".into();
        template.sort_all_objects();
    }
}

/// Turns `containers[0].name` into `containers.name`.
fn without_indexes(path: &str) -> String {
    path.split(['[', ']']).step_by(2).collect()
}
