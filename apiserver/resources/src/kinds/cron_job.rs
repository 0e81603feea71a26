//! CronJobs.

use kontiki_api::{
    cron::{self, Schedule},
    field::Errors,
};
use kontiki_json::Value;

use super::{
    field::Field,
    hooks::{SPEC_AND_STATUS, StrategyHooks},
    job, pod_template_spec,
    validation::Validate,
    value,
};

/// The names of Jobs have a suffix of 11 characters.
const NAME_MAX: usize = 52;

/// The strategy of `cronjobs`.
pub(super) static STRATEGY: StrategyHooks = StrategyHooks {
    set_defaults,
    prepare_for_create: |object, _| drop_disabled_fields(object, None),
    prepare_for_update: |object, old| {
        drop_disabled_fields(object, Some(&old["spec"]["jobTemplate"]["spec"]))
    },
    validate,
    warnings: |cron_job, old| {
        let mut warnings = pod_template_spec::name_warnings(cron_job, old.is_none());
        let old = old.map(|old: &Value| &old["spec"]["jobTemplate"]["spec"]);
        warnings.extend(job::spec_warnings(
            &cron_job.child("spec").child("jobTemplate").child("spec"),
            old,
        ));
        warnings
    },
    ..SPEC_AND_STATUS
};

fn drop_disabled_fields(object: &mut Value, old: Option<&Value>) {
    let spec = value::child_or_insert(object, "spec");
    if let Some(job) = value::child_mut(spec, "jobTemplate")
        .and_then(|template| value::child_mut(template, "spec"))
    {
        pod_template_spec::drop_disabled_fields(job, old);
    }
}

fn set_defaults(object: &mut Value) {
    let spec = value::child_or_insert(object, "spec");
    value::set_default(spec, "concurrencyPolicy", "Allow");
    value::set_default(spec, "suspend", false);
    value::set_default(spec, "successfulJobsHistoryLimit", 3);
    value::set_default(spec, "failedJobsHistoryLimit", 1);
    let template = value::child_or_insert(spec, "jobTemplate");
    value::child_or_insert(template, "metadata");
    let job = value::child_or_insert(template, "spec");
    job::policy_defaults(job);
    pod_template_spec::set_defaults(job);
}

fn validate(errors: &mut Errors, cron_job: &Field<'_>) {
    let spec = cron_job.child("spec");
    schedule(errors, &spec.child("schedule"));
    errors.validate_nonnegative_fields(&spec, &["startingDeadlineSeconds"]);
    validate_time_zone(errors, &spec.child("timeZone"));
    errors
        .validate_required_enum(&spec.child("concurrencyPolicy"), &["Allow", "Forbid", "Replace"]);
    let template = spec.child("jobTemplate");
    let job = template.child("spec");
    job::validate_spec(errors, &job);
    if job.has("selector") {
        let selector = job.child("selector");
        let shown = pod_template_spec::selector_value(&selector);
        errors.invalid(&selector.path, shown, "`selector` will be auto-generated");
    }
    if job.child("manualSelector").is_true() {
        errors.push(kontiki_api::field::Error::not_supported(
            &job.child("manualSelector").path,
            true,
            &["nil", "false"],
        ));
    }
    errors.validate_nonnegative_fields(
        &spec,
        &["successfulJobsHistoryLimit", "failedJobsHistoryLimit"],
    );
    let name = cron_job.child("metadata").child("name");
    if name.text().len() > NAME_MAX {
        let detail = format!("must be no more than {NAME_MAX} characters");
        errors.invalid(&name.path, name.text(), &detail);
    }
}

fn schedule(errors: &mut Errors, schedule: &Field<'_>) {
    let text = schedule.text();
    if text.is_empty() {
        return errors.required(&schedule.path, "");
    }
    if let Err(error) = Schedule::parse(text, &jiff::tz::TimeZone::UTC) {
        errors.invalid(&schedule.path, text, &error);
    }
    if text.contains("TZ") {
        let detail = "cannot use TZ or CRON_TZ in schedule, use timeZone field instead";
        errors.invalid(&schedule.path, text, detail);
    }
}

fn validate_time_zone(errors: &mut Errors, zone: &Field<'_>) {
    let name = zone.text();
    if !zone.is_set() {
        return;
    }
    if name.is_empty() {
        return errors.invalid(&zone.path, "", "timeZone must be nil or non-empty string");
    }
    if name.eq_ignore_ascii_case("local") {
        let detail = "timeZone must be an explicit time zone as defined in \
                      https://www.iana.org/time-zones";
        errors.invalid(&zone.path, name, detail);
    }
    if name != "Local" && cron::time_zone(name).is_none() {
        errors.invalid(&zone.path, name, &format!("unknown time zone {name}"));
    }
}
