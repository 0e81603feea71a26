//! Kinds without rules of their own, custom resources among them: their conditions and events.

use kontiki_command::object::{items, text};
use kontiki_json::Value;

use super::{
    facts::Facts,
    report::{Cause, Explanation, reason_and_message},
};

/// Parts of the types of conditions that are bad when they are true.
const NEGATIVE: [&str; 8] =
    ["Fail", "Error", "Degraded", "Stalled", "Denied", "Limited", "NonStructural", "Terminating"];
/// Types of conditions of which neither status is bad.
const NEUTRAL: [&str; 5] = ["Progressing", "Reconciling", "Paused", "Suspended", "ScaledToZero"];

pub(super) fn explain(facts: &Facts, object: &Value) -> Explanation {
    let is_bad = |condition: &&Value| {
        let kind = text(&condition["type"]);
        let is_negative = NEGATIVE.iter().any(|part| kind.contains(part));
        !NEUTRAL.contains(&kind) && is_negative == (condition["status"] == "True")
    };
    let remedy = "correct what the message names, or check the object's controller";
    let conditions =
        items(&object["status"]["conditions"]).iter().filter(is_bad).map(|condition| {
            let (kind, status) = (text(&condition["type"]), text(&condition["status"]));
            Cause::new(format!("its condition {kind} is {status}"), remedy)
                .with([reason_and_message(condition)])
        });
    let mut causes: Vec<Cause> = conditions.collect();
    let warnings = facts.warnings(object);
    if !warnings.is_empty() {
        causes.push(Cause::new("it has Warning events", remedy).with(warnings));
    }
    match causes.is_empty() {
        true => Explanation::fine("reports no problem in its conditions and events"),
        false => Explanation::new("reports problems", causes),
    }
}
