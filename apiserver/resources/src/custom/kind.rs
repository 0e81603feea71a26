//! The schema and the strategy of one version of a custom resource.

use std::{
    hash::{DefaultHasher, Hash, Hasher},
    sync::{Arc, OnceLock},
};

use jiff::Timestamp;
use kontiki_api::{
    catalogue::{ApiResource, ObjectSchema, ScalePaths},
    field::{Error, ErrorType, Errors, Path},
    managed_fields::FieldFilter,
    meta, names,
    schema::{Schema as Types, TypeId, UnmarshalError, unknown_field},
};
use kontiki_json::{Map, Value};
use kontiki_structural::{self as structural, Schema, Source, Validations};

use super::{CachedDefinition, columns::Columns, types};
use crate::{
    printers::TableConvertor,
    strategy::{Context, Strategy, restore, restore_all_but_status},
};

/// Kubernetes' own finalizers, which need no domain prefix.
const STANDARD_FINALIZERS: [&str; 3] = ["foregroundDeletion", "kubernetes", "orphan"];

/// Error types that prevent the evaluation of CEL rules, which assume that the object matches the
/// schema.
const BLOCKING: [ErrorType; 5] = [
    ErrorType::NotSupported,
    ErrorType::Required,
    ErrorType::TooLong,
    ErrorType::TooMany,
    ErrorType::TypeInvalid,
];

/// A definition, and what its served versions share.
#[derive(Debug)]
pub(super) struct Definition {
    cached: Arc<dyn CachedDefinition>,
    /// Its UID and generation.
    identity: String,
    types: OnceLock<Types>,
}

impl Definition {
    pub(super) fn new(definition: &Value, cached: Arc<dyn CachedDefinition>) -> Definition {
        let identity = format!("{}/{}", meta::uid(definition), meta::generation(definition));
        Definition { cached, identity, types: OnceLock::new() }
    }

    fn types(&self) -> &Types {
        self.types.get_or_init(|| {
            let spec = &self.cached.read()["spec"];
            let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
            let versions = spec["versions"].as_array().into_iter().flatten();
            let versions = versions.filter(|version| version["served"] == true).map(|version| {
                (text(&version["name"]), Schema::new(&version["schema"]["openAPIV3Schema"]))
            });
            types::graph(&text(&spec["group"]), &text(&spec["names"]["kind"]), versions)
        })
    }
}

/// One served version. Its schema is read when it is first used: a server has many definitions that
/// no client asks for.
#[derive(Debug)]
pub struct CustomKind {
    definition: Arc<Definition>,
    group: String,
    version: String,
    kind: String,
    /// The schema and its fingerprint.
    schema: OnceLock<(Schema, String)>,
    /// Compiled when an object is first written.
    validations: OnceLock<Option<Validations>>,
    columns: OnceLock<Columns>,
    has_status: bool,
    scale: Option<ScalePaths>,
}

impl CustomKind {
    pub(super) fn new(definition: Arc<Definition>, row: &ApiResource) -> CustomKind {
        CustomKind {
            definition,
            group: row.group.to_string(),
            version: row.version.to_string(),
            kind: row.kind.to_string(),
            schema: OnceLock::new(),
            validations: OnceLock::new(),
            columns: OnceLock::new(),
            has_status: row.has_status(),
            scale: row.scale.clone(),
        }
    }

    fn schema(&self) -> &Schema {
        &self.schema_and_fingerprint().0
    }

    fn schema_and_fingerprint(&self) -> &(Schema, String) {
        self.schema.get_or_init(|| {
            let source = self.open_api();
            let mut hasher = DefaultHasher::new();
            source.to_string().hash(&mut hasher);
            (Schema::new(&source), format!("{} {:016x}", self.version, hasher.finish()))
        })
    }

    /// Evaluates the rules of the definition's author, if the types of all fields are right.
    fn validate_rules(&self, errors: &mut Errors, run: impl FnOnce(&Validations) -> Errors) {
        let compile = || Validations::new(&self.open_api(), true);
        let Some(validations) = self.validations.get_or_init(compile) else { return };
        if errors.iter().any(|error| BLOCKING.contains(&error.kind)) {
            let detail = "some validation rules were not checked because the object was invalid; \
                          correct the existing errors to complete validation";
            errors.push(Error::invalid(&Path::root(), Value::Null, detail));
            return;
        }
        errors.extend(run(validations));
    }

    /// The version as the definition declares it.
    fn declared(&self) -> Value {
        let mut definition = self.definition.cached.read();
        let versions = definition["spec"]["versions"].as_array_mut();
        let mut versions = versions.into_iter().flatten();
        versions
            .find(|version| version["name"] == *self.version)
            .map(Value::take)
            .unwrap_or_default()
    }

    /// The types of its fields, by which writes find out what a manager owns.
    pub fn types(&self) -> Option<(&Types, TypeId)> {
        let types = self.definition.types();
        Some((types, types.kind(&self.group, &self.version, &self.kind)?))
    }

    fn columns(&self) -> &Columns {
        self.columns.get_or_init(|| Columns::new(&self.declared()["additionalPrinterColumns"]))
    }

    fn validate_with(&self, object: &Value, of_schema: Errors) -> Errors {
        let mut errors = of_schema;
        errors.extend(self.validate_scale(object));
        errors.extend(structural::validate_embedded(object, self.schema()));
        errors
    }

    /// Checks the fields that the scale subresource reads.
    fn validate_scale(&self, object: &Value) -> Errors {
        let mut errors = Errors::new();
        let Some(paths) = &self.scale else { return errors };
        for steps in [&paths.spec_replicas, &paths.status_replicas] {
            let found = steps.iter().try_fold(object, |value, step| value.get(&**step));
            let path = Path::new(&format!(".{}", steps.join(".")));
            match found.map(|value| (value, value.as_i64())) {
                None => {}
                Some((_, Some(count))) if count < 0 => {
                    errors.push(Error::invalid(&path, count, "should be a non-negative integer"));
                }
                Some((_, Some(count))) if count > i64::from(i32::MAX) => {
                    let detail = format!("should be less than or equal to {}", i32::MAX);
                    errors.push(Error::invalid(&path, count, detail));
                }
                Some((_, Some(_))) => {}
                Some((value, None)) => {
                    let detail = format!("{path} accessor error: {value} is not an integer");
                    errors.push(Error::invalid(&path, 0, detail));
                }
            }
        }
        errors
    }
}

impl TableConvertor for CustomKind {
    fn definitions(&self) -> Value {
        self.columns().definitions()
    }

    fn cells(&self, object: &Value, now: Timestamp) -> Vec<Value> {
        self.columns().cells(object, now)
    }
}

impl ObjectSchema for CustomKind {
    fn normalize(
        &self,
        object: Value,
        is_stored: bool,
    ) -> Result<(Value, Vec<String>), UnmarshalError> {
        let mut object = object;
        let mut messages = match object.get_mut("metadata") {
            Some(metadata) => normalize_metadata(metadata)?,
            None => Vec::new(),
        };
        let source = if is_stored { Source::Store } else { Source::Request };
        let unknown = structural::normalize(&mut object, self.schema(), source)
            .map_err(|error| UnmarshalError(error.to_string()))?;
        messages.extend(unknown.iter().map(|path| unknown_field(path)));
        Ok((object, messages))
    }

    fn prune(&self, object: Value) -> Result<Value, UnmarshalError> {
        let mut object = object;
        structural::prune_converted(&mut object, self.schema())
            .map_err(|error| UnmarshalError(error.to_string()))?;
        Ok(object)
    }

    fn fingerprint(&self) -> &str {
        &self.schema_and_fingerprint().1
    }

    fn open_api(&self) -> Value {
        self.declared()["schema"]["openAPIV3Schema"].take()
    }

    fn identity(&self) -> &str {
        &self.definition.identity
    }
}

/// Brings the metadata into the form that it has in all kinds.
fn normalize_metadata(metadata: &mut Value) -> Result<Vec<String>, UnmarshalError> {
    let (types, id) = object_meta();
    let taken = if metadata.is_null() { Value::Object(Map::new()) } else { metadata.take() };
    let (normalized, unknown) = types.normalize_with_paths(id, taken)?;
    *metadata = normalized;
    Ok(unknown.iter().map(|path| unknown_field(&format!("metadata.{path}"))).collect())
}

fn object_meta() -> (&'static Types, TypeId) {
    let types = Types::builtin();
    let id = types.named("io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta");
    (types, id.expect("all kinds have metadata"))
}

impl Strategy for CustomKind {
    fn set_defaults(&self, object: &mut Value) {
        structural::set_defaults(object, self.schema());
    }

    fn restore_nulls(&self, normalized: &mut Value, patched: &Value) {
        structural::restore_required_nulls(normalized, patched, self.schema());
    }

    fn drop_nulls(&self, object: &mut Value) {
        structural::drop_nulls(object, self.schema());
    }

    fn prepare_for_create(&self, object: &mut Value, _: &Context<'_>) {
        if self.has_status {
            restore(object, &Value::Null, "status");
        }
    }

    fn prepare_for_update(&self, object: &mut Value, old: &Value, _: &Context<'_>) {
        if self.has_status {
            restore(object, old, "status");
        }
    }

    fn prepare_for_status_update(&self, object: &mut Value, old: &Value, _: &Context<'_>) {
        restore_all_but_status(object, old, &[]);
    }

    fn reset_fields_filter(&self, subresource: &str) -> FieldFilter<'static> {
        match subresource {
            "" if self.has_status => FieldFilter::Exclude(&[&["status"]]),
            "status" => FieldFilter::Exclude(&[&["metadata"], &["spec"]]),
            _ => FieldFilter::Exclude(&[]),
        }
    }

    fn validate(&self, object: &Value) -> Errors {
        let of_schema = structural::validate(object, self.schema(), &Path::root());
        let mut errors = self.validate_with(object, of_schema);
        errors.extend(structural::validate_lists(object, self.schema()));
        self.validate_rules(&mut errors, |rules| rules.validate(object));
        errors
    }

    fn validate_update(&self, object: &Value, old: &Value) -> Errors {
        let schema = self.schema();
        let of_schema = structural::validate_update(object, old, schema, &Path::root());
        let mut errors = self.validate_with(object, of_schema);
        errors.extend(validate_changed_lists(object, old, schema));
        self.validate_rules(&mut errors, |rules| rules.validate_update(object, old, schema));
        errors
    }

    fn validate_status_update(&self, object: &Value, old: &Value) -> Errors {
        let mut errors = Errors::new();
        if let (Some(schema), Some(status)) =
            (self.schema().property("status"), object.get("status"))
        {
            let path = Path::new("status");
            errors = structural::validate_update(status, &old["status"], schema, &path);
        }
        errors.extend(self.validate_scale(object));
        let schema = self.schema();
        errors.extend(validate_changed_lists(object, old, schema));
        self.validate_rules(&mut errors, |rules| rules.validate_update(object, old, schema));
        errors
    }

    fn validate_name(&self, name: &str, prefix: bool) -> Vec<String> {
        if prefix {
            return names::dns1123_subdomain(&names::mask_trailing_dash(name));
        }
        names::dns1123_subdomain(name)
    }

    fn requires_qualified_finalizers(&self) -> bool {
        false
    }

    fn warnings(&self, object: &Value, old: Option<&Value>) -> Vec<String> {
        let known = old.map(meta::finalizers).unwrap_or_default();
        let added = meta::finalizers(object).into_iter().filter(|name| !known.contains(name));
        added.flat_map(finalizer_warnings).collect()
    }

    fn generation_changes(&self, object: &Value, old: &Value) -> bool {
        let differs = |one: &Value, other: &Value| {
            let fields = one.as_object().into_iter().flatten().map(|(field, _)| field.as_str());
            let is_counted =
                |field: &&str| *field != "metadata" && !(self.has_status && *field == "status");
            fields.filter(is_counted).any(|field| one.get(field) != other.get(field))
        };
        differs(object, old) || differs(old, object)
    }

    fn allow_unconditional_update(&self) -> bool {
        false
    }
}

/// Reports duplicate list items, unless the old object already has duplicates.
fn validate_changed_lists(object: &Value, old: &Value, schema: &Schema) -> Errors {
    let errors = structural::validate_lists(object, schema);
    let is_new = !errors.is_empty() && structural::validate_lists(old, schema).is_empty();
    if is_new { errors } else { Errors::new() }
}

fn finalizer_warnings(name: &str) -> Vec<String> {
    let mut details = names::qualified_name(name);
    if !name.contains('/') && !STANDARD_FINALIZERS.contains(&name) {
        let path = if name.contains('.') { " including a path (/)" } else { "" };
        details.push(format!(
            "prefer a domain-qualified finalizer name{path} to avoid accidental conflicts with \
             other finalizer writers"
        ));
    }
    let shown = |detail| format!("metadata.finalizers: {name:?}: {detail}");
    details.into_iter().map(shown).collect()
}
