//! Validation of status updates: a Job's progress cannot be undone, whichever controller runs it.
//!
//! A rule applies only if the fields that it concerns change, so that other fields of a status that
//! breaks it can be written.

use std::collections::BTreeSet;

use kontiki_api::{
    field::{Error, Errors, Path},
    meta,
};

use crate::kinds::{field::Field, validation::Validate};

/// Validates a status update.
pub(super) fn validate(errors: &mut Errors, new: &Field<'_>, old: &Field<'_>) {
    let status = new.child("status");
    let counters = ["active", "succeeded", "failed", "ready", "terminating"];
    errors.validate_nonnegative_fields(&status, &counters);
    validate_uids(errors, &status.child("uncountedTerminatedPods"));
    let update = Update { new, status: &status, before: &old.child("status") };
    update.validate_end(errors);
    update.validate_indexes(errors);
    update.validate_conditions(errors);
    update.validate_progress(errors);
}

/// The UIDs in `uncountedTerminatedPods` must be non-empty and unique across both lists.
fn validate_uids(errors: &mut Errors, uncounted: &Field<'_>) {
    let mut seen = BTreeSet::new();
    for list in ["succeeded", "failed"] {
        for uid in uncounted.child(list).items() {
            if uid.is_empty() {
                errors.invalid(&uid.path, "", "must not be empty");
            } else if !seen.insert(uid.text()) {
                errors.push(Error::duplicate(&uid.path, uid.text()));
            }
        }
    }
}

fn number(status: &Field<'_>, field: &str) -> i64 {
    status.child(field).number().unwrap_or_default()
}

/// Whether a condition has a value.
fn has(status: &Field<'_>, type_: &str, value: &str) -> bool {
    status.child("conditions").items().any(|condition| {
        condition.child("type").text() == type_ && condition.child("status").text() == value
    })
}

fn is(status: &Field<'_>, type_: &str) -> bool {
    has(status, type_, "True")
}

fn is_finished(status: &Field<'_>) -> bool {
    is(status, "Complete") || is(status, "Failed")
}

struct Update<'a> {
    new: &'a Field<'a>,
    status: &'a Field<'a>,
    before: &'a Field<'a>,
}

impl Update<'_> {
    /// Whether a field differs. Absent counters and texts equal empty ones.
    fn changes(&self, field: &str) -> bool {
        let (new, old) = (self.status.child(field), self.before.child(field));
        let is_zero = |field: &Field<'_>| field.is_empty() || field.number() == Some(0);
        new.value != old.value && !(is_zero(&new) && is_zero(&old))
    }

    fn condition_changes(&self, type_: &str) -> bool {
        is(self.status, type_) != is(self.before, type_)
    }

    fn spec(&self, field: &str) -> Field<'_> {
        self.new.child("spec").child(field)
    }

    fn is_indexed(&self) -> bool {
        self.spec("completionMode").text() == "Indexed"
    }

    fn invalid(&self, errors: &mut Errors, field: &str, detail: &str) {
        let field = self.status.child(field);
        errors.invalid(&field.path, field.value.clone(), detail);
    }

    /// What a finished Job must and must not have.
    fn validate_end(&self, errors: &mut Errors) {
        let (status, conditions) = (self.status, self.status.path.child("conditions"));
        let (complete, failed) = (is(status, "Complete"), is(status, "Failed"));
        let mut refuse =
            |path: &Path, detail: &str| errors.push(Error::invalid_whole(path, detail));
        let completes = self.condition_changes("Complete");
        if (completes || self.condition_changes("Failed")) && complete && failed {
            refuse(&conditions, "cannot set Complete=True and Failed=true conditions");
        }
        if (completes || self.condition_changes("FailureTarget"))
            && complete
            && is(status, "FailureTarget")
        {
            refuse(&conditions, "cannot set Complete=True and FailureTarget=true conditions");
        }
        self.validate_times(errors);
        let mut refuse =
            |path: &Path, detail: &str| errors.push(Error::invalid_whole(path, detail));
        if (self.condition_changes("Failed") || self.changes("failedIndexes"))
            && failed
            && !is(status, "FailureTarget")
        {
            let detail =
                "cannot set Failed=True condition without the FailureTarget=true condition";
            refuse(&conditions, detail);
        }
        if (completes || self.condition_changes("SuccessCriteriaMet"))
            && complete
            && !is(status, "SuccessCriteriaMet")
        {
            let detail =
                "cannot set Complete=True condition without the SuccessCriteriaMet=true condition";
            refuse(&conditions, detail);
        }
        let ends = is_finished(status) != is_finished(self.before);
        if !is_finished(status) {
            return;
        }
        if (ends || self.changes("active")) && number(status, "active") > 0 {
            self.invalid(errors, "active", "active>0 is invalid for finished job");
        }
        let never_starts = self.spec("suspend").is_true() && *self.spec("completions").value == 0;
        let start = status.child("startTime");
        if (ends || self.changes("startTime")) && !never_starts && !start.is_set() {
            errors.required(&start.path, "startTime is required for finished job");
        }
        let uncounted = status.child("uncountedTerminatedPods");
        let waits = ["succeeded", "failed"].iter().any(|list| !uncounted.child(list).is_empty());
        if (ends || self.changes("uncountedTerminatedPods")) && waits {
            self.invalid(errors, "uncountedTerminatedPods", "must be empty for finished job");
        }
        if (ends || self.changes("terminating")) && number(status, "terminating") > 0 {
            self.invalid(errors, "terminating", "terminating>0 is invalid for finished job");
        }
    }

    fn validate_times(&self, errors: &mut Errors) {
        let (start, end) = (self.status.child("startTime"), self.status.child("completionTime"));
        let complete = is(self.status, "Complete");
        if self.condition_changes("Complete") || self.changes("completionTime") {
            if end.is_set() && !complete {
                let detail = "cannot set completionTime when there is no Complete=True condition";
                self.invalid(errors, "completionTime", detail);
            }
            if !end.is_set() && complete {
                errors.required(&end.path, "completionTime is required for Complete jobs");
            }
        }
        let (started, ended) = (meta::parse_time(start.text()), meta::parse_time(end.text()));
        if (self.changes("startTime") || self.changes("completionTime"))
            && started.zip(ended).is_some_and(|(started, ended)| ended < started)
        {
            self.invalid(errors, "completionTime", "must be equal to or after `startTime`");
        }
    }

    fn validate_indexes(&self, errors: &mut Errors) {
        let completions = self.spec("completions").number();
        let [completed, failed] =
            ["completedIndexes", "failedIndexes"].map(|f| self.status.child(f));
        let has_limit = self.spec("backoffLimitPerIndex").is_set();
        for (name, field, applies) in
            [("completedIndexes", &completed, true), ("failedIndexes", &failed, has_limit)]
        {
            let Some(completions) = completions.filter(|_| applies && self.changes(name)) else {
                continue;
            };
            if let Err(error) = parse_indexes(field.text(), completions) {
                self.invalid(errors, name, &format!("error parsing {name}: {error}"));
            }
        }
        if self.changes("completedIndexes") && !completed.is_empty() && !self.is_indexed() {
            let detail = "cannot set non-empty completedIndexes when non-indexed completion mode";
            self.invalid(errors, "completedIndexes", detail);
        }
        let is_new = failed.value != self.before.child("failedIndexes").value;
        if is_new && failed.is_set() && !has_limit {
            let detail = "cannot set non-null failedIndexes when backoffLimitPerIndex is null";
            self.invalid(errors, "failedIndexes", detail);
        }
        if !self.changes("failedIndexes") && !self.changes("completedIndexes") {
            return;
        }
        let parse = |field: &Field<'_>| parse_indexes(field.text(), completions?).ok();
        let Some((completed, failed)) = parse(&completed).zip(parse(&failed)) else { return };
        let common = completed.iter().find_map(|(first, last)| {
            let other = failed.iter().find(|(start, end)| first <= end && start <= last)?;
            Some(*first.max(&other.0))
        });
        if let Some(index) = common {
            let detail = format!("failedIndexes and completedIndexes overlap at index: {index}");
            self.invalid(errors, "failedIndexes", &detail);
        }
    }

    fn validate_conditions(&self, errors: &mut Errors) {
        let status = self.status;
        if (self.changes("ready") || self.changes("active"))
            && number(status, "ready") > number(status, "active")
        {
            self.invalid(errors, "ready", "cannot set more ready pods than active");
        }
        for other in ["Failed", "FailureTarget"] {
            if is(status, "SuccessCriteriaMet") && is(status, other) {
                let detail =
                    format!("cannot set SuccessCriteriaMet=True and {other}=true conditions");
                errors.push(Error::invalid_whole(&status.path.child("conditions"), detail));
            }
        }
    }

    /// Rejects updates that undo progress, such as clearing a terminal condition or lowering a
    /// counter.
    fn validate_progress(&self, errors: &mut Errors) {
        let (status, before) = (self.status, self.before);
        let conditions = status.path.child("conditions");
        for type_ in ["Failed", "Complete", "FailureTarget"] {
            if is(before, type_) && !is(status, type_) {
                let detail = format!("cannot disable the terminal {type_}=True condition");
                errors.push(Error::invalid_whole(&conditions, detail));
            }
        }
        if number(status, "failed") < number(before, "failed") {
            self.invalid(errors, "failed", "cannot decrease the failed counter");
        }
        // An elastic indexed Job can be scaled down, so its `succeeded` counter may decrease.
        let is_elastic =
            self.is_indexed() && self.spec("completions").value == self.spec("parallelism").value;
        if !is_elastic && number(status, "succeeded") < number(before, "succeeded") {
            self.invalid(errors, "succeeded", "cannot decrease the succeeded counter");
        }
        let is_set = |field: &str| status.has(field) && before.has(field);
        if is_set("completionTime") && self.changes("completionTime") {
            self.invalid(errors, "completionTime", "field is immutable");
        }
        let resumes = is(before, "Suspended") && has(status, "Suspended", "False");
        if before.has("startTime")
            && self.changes("startTime")
            && !resumes
            && !self.spec("suspend").is_true()
        {
            let detail = "field is immutable for unsuspended job once set";
            self.invalid(errors, "startTime", detail);
        }
        if is(before, "SuccessCriteriaMet") && !is(status, "SuccessCriteriaMet") {
            let detail = "cannot disable the SuccessCriteriaMet=True condition";
            errors.push(Error::invalid_whole(&conditions, detail));
        }
    }
}

/// The ranges in a text such as `0-2,5`, which must be in order and below `completions`.
fn parse_indexes(text: &str, completions: i64) -> Result<Vec<(i64, i64)>, String> {
    let mut ranges: Vec<(i64, i64)> = Vec::new();
    let parse = |text: &str| {
        let index: i64 = text
            .parse()
            .map_err(|_| format!("cannot convert string to integer for index: {text:?}"))?;
        if index >= completions { Err(format!("too large index: {text:?}")) } else { Ok(index) }
    };
    for part in text.split(',').filter(|_| !text.is_empty()) {
        let limits: Vec<&str> = part.split('-').collect();
        let range = match limits[..] {
            [index] => (parse(index)?, parse(index)?),
            [first, last] => (parse(first)?, parse(last)?),
            _ => {
                return Err(format!(
                    "the fragment {part:?} violates the requirement that an index interval can \
                     have at most two parts separated by '-'"
                ));
            }
        };
        let previous = ranges.last().map(|(_, last)| *last);
        for (before, after) in
            [((limits.len() > 1).then_some(range.0), range.1), (previous, range.0)]
        {
            if let Some(before) = before.filter(|before| *before >= after) {
                return Err(format!("non-increasing order, previous: {before}, current: {after}"));
            }
        }
        ranges.push(range);
    }
    Ok(ranges)
}
