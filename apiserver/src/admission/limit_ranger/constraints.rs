//! The constraints of a LimitRange: minimum, maximum and the ratio of limit to request.

use kontiki_api::{
    quantity::Quantity,
    quota::{ComputeResources, ResourceList},
};
use kontiki_json::Value;

use super::{parsed, quantities};

/// The violations of a container or pod.
pub(super) fn check_limit(kind: &str, limit: &Value, asked: &ComputeResources) -> Vec<String> {
    let mut found = Vec::new();
    for (name, least) in quantities(&limit["min"]) {
        found.extend(below(kind, name, parsed(least), asked));
    }
    for (name, most) in quantities(&limit["max"]) {
        found.extend(above(kind, name, parsed(most), asked));
    }
    for (name, ratio) in quantities(&limit["maxLimitRequestRatio"]) {
        found.extend(apart(kind, name, parsed(ratio), asked));
    }
    found
}

fn below(kind: &str, name: &str, least: Quantity, asked: &ComputeResources) -> Option<String> {
    let head = format!("minimum {name} usage per {kind} is {least}");
    let Some(request) = asked.requests.get(name) else {
        return Some(format!("{head}.  No request is specified"));
    };
    if *request < least {
        return Some(format!("{head}, but request is {request}"));
    }
    let limit = asked.limits.get(name).filter(|limit| **limit < least)?;
    Some(format!("{head}, but limit is {limit}"))
}

fn above(kind: &str, name: &str, most: Quantity, asked: &ComputeResources) -> Option<String> {
    let head = format!("maximum {name} usage per {kind} is {most}");
    let Some(limit) = asked.limits.get(name) else {
        return Some(format!("{head}.  No limit is specified"));
    };
    if *limit > most {
        return Some(format!("{head}, but limit is {limit}"));
    }
    let request = asked.requests.get(name).filter(|request| **request > most)?;
    Some(format!("{head}, but request is {request}"))
}

fn apart(kind: &str, name: &str, most: Quantity, asked: &ComputeResources) -> Option<String> {
    let head = format!("{name} max limit to request ratio per {kind} is {most}, but");
    let set =
        |amounts: &ResourceList| amounts.get(name).copied().filter(|amount| !amount.is_zero());
    let Some(request) = set(&asked.requests) else {
        return Some(format!("{head} no request is specified or request is 0"));
    };
    let Some(limit) = set(&asked.limits) else {
        return Some(format!("{head} no limit is specified or limit is 0"));
    };
    #[expect(clippy::cast_precision_loss, reason = "upstream compares the ratio as a float too")]
    let (observed, allowed) =
        (limit.millis() as f64 / request.millis() as f64, most.millis() as f64 / 1000.0);
    (observed > allowed).then(|| format!("{head} provided ratio is {observed:.6}"))
}

/// The violations of a claim, which has only requests.
pub(super) fn check_claim_limit(limit: &Value, asked: &ComputeResources) -> Vec<String> {
    const KIND: &str = "PersistentVolumeClaim";
    let mut found = Vec::new();
    let mut judge =
        |word: &str, name: &str, bound: Quantity, bad: fn(Quantity, Quantity) -> bool| {
            let head = format!("{word} {name} usage per {KIND} is {bound}");
            match asked.requests.get(name) {
                None => found.push(format!("{head}.  No request is specified")),
                Some(request) if bad(*request, bound) => {
                    found.push(format!("{head}, but request is {request}"));
                }
                Some(_) => {}
            }
        };
    for (name, least) in quantities(&limit["min"]) {
        judge("minimum", name, parsed(least), |request, bound| request < bound);
    }
    for (name, most) in quantities(&limit["max"]) {
        judge("maximum", name, parsed(most), |request, bound| request > bound);
    }
    found
}
