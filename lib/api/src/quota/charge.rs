//! Checks a write against a quota and computes the new usage.

use jiff::Timestamp;
use kontiki_json::Value;

use super::{Evaluator, ResourceList, UsageContext, devices, in_scope, matches, parse_list, pods};
use crate::{meta, quantity::Quantity};

/// The `status.used` of a quota after a write that replaces `old` by `new`; `None` if it does not
/// change.
///
/// # Errors
/// The message of kube-apiserver for a write that the quota does not allow.
pub fn charge<'a>(
    quota: &Value,
    evaluator: Evaluator<'_>,
    new: Option<&Value>,
    old: Option<&Value>,
    context: impl Into<UsageContext<'a>>,
) -> Result<Option<ResourceList>, String> {
    let context = context.into();
    let hard = parse_list(&quota["status"]["hard"]);
    let counts = |object: &&Value| matches(quota, evaluator, object);
    let (new_counted, old_counted) = (new.filter(counts), old.filter(counts));
    if new_counted.is_none() && old_counted.is_none() {
        return Ok(None);
    }
    let used = parse_list(&quota["status"]["used"]);
    let usage = |object: Option<&Value>, context: UsageContext<'_>| {
        let mut usage = object.map(|object| evaluator.usage(object, context)).unwrap_or_default();
        usage.retain(|name, _| hard.contains_key(name));
        usage
    };
    // Nothing records what such a claim was excused for, so it is charged like a new one.
    let leaves_its_pod =
        old.zip(new).is_some_and(|(old, new)| devices::leaves_its_pod(old, new, context));
    let before = usage(old_counted, if leaves_its_pod { context.now.into() } else { context });
    let after = usage(new_counted, context);
    let (increased, decreased) = (increase(&after, &before), increase(&before, &after));
    // A pod that an update moves into the scope of a quota is counted but never rejected.
    let moved = evaluator.is_core("pods") && old.is_some() && old_counted.is_none();
    if !moved {
        let tracked: Vec<&str> =
            hard.keys().map(String::as_str).filter(|name| evaluator.tracks(name)).collect();
        if let Some(object) = new_counted.filter(|_| old.is_none()) {
            check_constraints(evaluator, object, &tracked, meta::name(quota))?;
        }
        check_limits(quota, &tracked, &increased, &used, &hard)?;
    }
    let mut total = used.clone();
    for (name, amount) in &increased {
        *total.entry(name.clone()).or_default() += *amount;
    }
    for (name, amount) in &decreased {
        if let Some(sum) = total.get_mut(name) {
            *sum = (*sum - *amount).max(Quantity::default());
        }
    }
    Ok((total != used).then_some(total))
}

/// Checks that the additional usage is within the hard limits.
fn check_limits(
    quota: &Value,
    tracked: &[&str],
    increased: &ResourceList,
    used: &ResourceList,
    hard: &ResourceList,
) -> Result<(), String> {
    let name = meta::name(quota);
    if increased.is_empty() {
        return Ok(());
    }
    if tracked.iter().any(|resource| !used.contains_key(*resource)) {
        return Err(format!("status unknown for quota: {name}, resources: {}", tracked.join(",")));
    }
    let amount =
        |list: &ResourceList, resource: &str| list.get(resource).copied().unwrap_or_default();
    let over: Vec<&String> = increased
        .iter()
        .filter(|(resource, more)| amount(used, resource) + **more > amount(hard, resource))
        .map(|(resource, _)| resource)
        .collect();
    if over.is_empty() {
        return Ok(());
    }
    let show = |list: &ResourceList| {
        let all = over.iter().map(|resource| format!("{resource}={}", amount(list, resource)));
        all.collect::<Vec<_>>().join(",")
    };
    Err(format!(
        "exceeded quota: {name}, requested: {}, used: {}, limited: {}",
        show(increased),
        show(used),
        show(hard)
    ))
}

/// Checks that required resources are specified and no usage is negative.
fn check_constraints(
    evaluator: Evaluator<'_>,
    object: &Value,
    tracked: &[&str],
    quota: &str,
) -> Result<(), String> {
    if evaluator.is_core("pods")
        && let Some(missing) = pods::missing_requirements(object, tracked)
    {
        return Err(format!("failed quota: {quota}: {missing}"));
    }
    let usage = evaluator.usage(object, Timestamp::UNIX_EPOCH);
    let negative: Vec<&str> = usage
        .iter()
        .filter(|(_, amount)| amount.is_negative())
        .map(|(name, _)| name.as_str())
        .collect();
    if negative.is_empty() {
        return Ok(());
    }
    Err(format!("quota usage is negative for resource(s): {}", negative.join(",")))
}

/// The resources of which `more` has more than `less`, with the difference.
fn increase(more: &ResourceList, less: &ResourceList) -> ResourceList {
    let extra = |(name, amount): (&String, &Quantity)| {
        let other = less.get(name).copied().unwrap_or_default();
        (*amount > other).then(|| (name.clone(), *amount - other))
    };
    more.iter().filter_map(extra).collect()
}

/// The usage of a quota, computed from all objects of its namespace. Every resource in `spec.hard`
/// has an entry, even if its usage is zero.
pub fn calculate_usage<'a>(
    quota: &Value,
    objects: impl Iterator<Item = (Evaluator<'a>, &'a Value)>,
    context: impl Into<UsageContext<'a>>,
) -> ResourceList {
    let context = context.into();
    let hard = parse_list(&quota["spec"]["hard"]);
    let mut used: ResourceList =
        hard.keys().map(|name| (name.clone(), Quantity::default())).collect();
    for (evaluator, object) in objects {
        if !hard.keys().any(|name| evaluator.tracks(name)) || !in_scope(quota, evaluator, object) {
            continue;
        }
        for (name, amount) in evaluator.usage(object, context) {
            if let Some(sum) = used.get_mut(&name) {
                *sum += amount;
            }
        }
    }
    used
}
