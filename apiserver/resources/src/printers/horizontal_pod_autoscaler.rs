//! HorizontalPodAutoscalers, in either version.

use std::borrow::Cow;

use kontiki_api::meta;
use kontiki_json::Value;

use super::{Printer, age_of, column, join_first};
use crate::conversion;

const SHOWN_MAX: usize = 2;

pub(super) const PRINTER: Printer = Printer {
    columns: &[
        column("Name"),
        column("Reference"),
        column("Targets"),
        column("MinPods"),
        column("MaxPods"),
        column("Replicas"),
        column("Age"),
    ],
    cells: |scaler, now| {
        let later = as_v2(scaler);
        let (spec, status) = (&later["spec"], &later["status"]);
        let target = &spec["scaleTargetRef"];
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let min = spec["minReplicas"].as_i64();
        vec![
            meta::name(scaler).into(),
            format!("{}/{}", text(&target["kind"]), text(&target["name"])).into(),
            targets(&spec["metrics"], &status["currentMetrics"]).into(),
            min.map_or_else(|| "<unset>".to_owned(), |min| min.to_string()).into(),
            spec["maxReplicas"].as_i64().unwrap_or_default().into(),
            status["currentReplicas"].as_i64().unwrap_or_default().into(),
            age_of(scaler, now),
        ]
    },
};

fn as_v2(scaler: &Value) -> Cow<'_, Value> {
    if scaler["apiVersion"] != "autoscaling/v1" {
        return Cow::Borrowed(scaler);
    }
    let mut later = scaler.clone();
    conversion::convert("autoscaling/v1", "autoscaling/v2", &mut later);
    Cow::Owned(later)
}

fn targets(metrics: &Value, current: &Value) -> String {
    let metrics = metrics.as_array().map_or(&[][..], Vec::as_slice);
    if metrics.is_empty() {
        return "<none>".to_owned();
    }
    let shown: Vec<String> = metrics
        .iter()
        .enumerate()
        .map(|(index, metric)| metric_text(metric, &current[index]))
        .collect();
    join_first(&shown, SHOWN_MAX, ", ")
}

fn metric_text(metric: &Value, current: &Value) -> String {
    let kind = metric["type"].as_str().unwrap_or_default();
    let field = match kind {
        "ContainerResource" => "containerResource",
        "External" => "external",
        "Object" => "object",
        "Pods" => "pods",
        "Resource" => "resource",
        _ => return "<unknown type>".to_owned(),
    };
    let (target, now) = (&metric[field]["target"], &current[field]["current"]);
    let quantity = |value: &Value| match value {
        Value::Null => None,
        Value::String(text) => Some(text.to_string()),
        other => Some(other.to_string()),
    };
    let unknown = || "<unknown>".to_owned();
    let is_resource = matches!(kind, "Resource" | "ContainerResource");
    let average = quantity(&target["averageValue"]);
    let text = match average {
        Some(target_text) => {
            let current_text = quantity(&now["averageValue"]).unwrap_or_else(unknown);
            let suffix = if is_resource || kind == "Pods" { "" } else { " (avg)" };
            format!("{current_text}/{target_text}{suffix}")
        }
        None if is_resource => {
            let percent = |value: &Value| value.as_i64().map(|percent| format!("{percent}%"));
            let current_text = percent(&now["averageUtilization"]).unwrap_or_else(unknown);
            let target_text =
                percent(&target["averageUtilization"]).unwrap_or_else(|| "<auto>".to_owned());
            format!("{current_text}/{target_text}")
        }
        None => {
            let current_text = quantity(&now["value"]).unwrap_or_else(unknown);
            format!("{current_text}/{}", quantity(&target["value"]).unwrap_or_default())
        }
    };
    if is_resource {
        let name = metric[field]["name"].as_str().unwrap_or_default();
        format!("{name}: {text}")
    } else {
        text
    }
}
