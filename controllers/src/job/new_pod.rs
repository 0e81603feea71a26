//! New pods of a Job.

use k8s_openapi::{
    api::{
        batch::v1::{Job, JobSpec},
        core::v1::{Container, EnvVar, EnvVarSource, ObjectFieldSelector, Pod},
    },
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use kontiki_api::Object;

use super::{
    failure_policy::{self, Consequence},
    observed::Observed,
    pod::index_failures,
};
use crate::{
    action::controller_reference,
    cluster_cache::{COMPLETION_INDEX, INDEX_FAILURES, INDEX_IGNORED_FAILURES, TRACKING_FINALIZER},
};

const INDEX_VARIABLE: &str = "JOB_COMPLETION_INDEX";
/// The server adds five characters to `generateName`.
const PREFIX_MAX: usize = 58;

pub(super) fn from_template(job: &Job, spec: &JobSpec) -> Pod {
    let metadata = spec.template.metadata.clone().unwrap_or_default();
    let mut finalizers = metadata.finalizers.unwrap_or_default();
    if !finalizers.iter().any(|name| name == TRACKING_FINALIZER) {
        finalizers.push(TRACKING_FINALIZER.to_owned());
    }
    Pod {
        metadata: ObjectMeta {
            generate_name: Some(format!("{}-", job.name())),
            namespace: Some(job.namespace().to_owned()),
            labels: metadata.labels,
            annotations: metadata.annotations,
            finalizers: Some(finalizers),
            owner_references: Some(vec![controller_reference(job)]),
            ..ObjectMeta::default()
        },
        spec: spec.template.spec.clone(),
        status: None,
    }
}

pub(super) fn at_index(observed: &Observed<'_>, index: i32) -> Pod {
    let job = observed.job;
    let mut pod = from_template(job, observed.spec);
    let suffix = format!("-{index}-");
    let end = job.name().floor_char_boundary(PREFIX_MAX - suffix.len());
    pod.metadata.generate_name = Some(format!("{}{suffix}", &job.name()[..end]));
    let labels = pod.metadata.labels.get_or_insert_default();
    labels.insert(COMPLETION_INDEX.to_owned(), index.to_string());
    let annotations = pod.metadata.annotations.get_or_insert_default();
    annotations.insert(COMPLETION_INDEX.to_owned(), index.to_string());
    if observed.failed_indexes.is_some() {
        let (counted, ignored) = failures_before(observed, index);
        annotations.insert(INDEX_FAILURES.to_owned(), counted.to_string());
        if ignored > 0 {
            annotations.insert(INDEX_IGNORED_FAILURES.to_owned(), ignored.to_string());
        }
    }
    let spec = pod.spec.get_or_insert_default();
    spec.hostname = Some(format!("{}-{index}", job.name()));
    spec.init_containers.iter_mut().flatten().chain(&mut spec.containers).for_each(add_variable);
    pod
}

/// How many pods failed at an index, and how many of them were ignored.
fn failures_before(observed: &Observed<'_>, index: i32) -> (i32, i32) {
    let Some(failed) = observed.to_replace.get(&index) else { return (0, 0) };
    let (counted, ignored) = index_failures(failed);
    match failure_policy::apply(observed.spec, failed) {
        Consequence::Ignore => (counted, ignored.saturating_add(1)),
        _ => (counted.saturating_add(1), ignored),
    }
}

/// Adds the variable with the pod's index, unless the template sets it.
fn add_variable(container: &mut Container) {
    let variables = container.env.get_or_insert_default();
    if variables.iter().any(|variable| variable.name == INDEX_VARIABLE) {
        return;
    }
    variables.push(EnvVar {
        name: INDEX_VARIABLE.to_owned(),
        value: None,
        value_from: Some(EnvVarSource {
            field_ref: Some(ObjectFieldSelector {
                field_path: format!("metadata.labels['{COMPLETION_INDEX}']"),
                ..ObjectFieldSelector::default()
            }),
            ..EnvVarSource::default()
        }),
    });
}
