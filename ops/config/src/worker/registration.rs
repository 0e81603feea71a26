//! The labels and taints that a node registers with. What the API server would refuse is refused
//! here, or the node would never appear.

use anyhow::{Result, ensure};
use k8s_openapi::api::core::v1::Taint;
use kontiki_api::names::{label_value, qualified_name};
use kontiki_apiserver::admission::is_allowed_node_label;

/// Reads `KEY=VALUE`.
pub(super) fn label(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or_else(|| format!("{text:?} is not KEY=VALUE"))?;
    check(key, value)?;
    if !is_allowed_node_label(key) {
        return Err(format!("a node may not give itself the label {key}; use kubectl label node"));
    }
    Ok((key.to_owned(), value.to_owned()))
}

/// Reads a list of `KEY[=VALUE]:EFFECT`.
pub(super) fn taints(list: Option<&[String]>) -> Result<Vec<Taint>> {
    let all: Vec<Taint> = crate::list::parse("--register-with-taints", list, taint)?;
    let mut seen = std::collections::BTreeSet::new();
    for Taint { key, effect, .. } in &all {
        ensure!(seen.insert((key, effect)), "--register-with-taints has {key}:{effect} twice");
    }
    Ok(all)
}

fn taint(text: &str) -> Result<Taint, String> {
    let Some((rest, effect @ ("NoSchedule" | "PreferNoSchedule" | "NoExecute"))) =
        text.rsplit_once(':')
    else {
        return Err(format!(
            "{text:?} is not KEY[=VALUE]:EFFECT with NoSchedule, PreferNoSchedule or NoExecute"
        ));
    };
    let (key, value) = rest.split_once('=').unwrap_or((rest, ""));
    check(key, value)?;
    let value = (!value.is_empty()).then(|| value.to_owned());
    Ok(Taint { key: key.to_owned(), value, effect: effect.to_owned(), time_added: None })
}

fn check(key: &str, value: &str) -> Result<(), String> {
    for (text, problems) in [(key, qualified_name(key)), (value, label_value(value))] {
        if let Some(problem) = problems.first() {
            return Err(format!("{text:?}: {problem}"));
        }
    }
    Ok(())
}
