//! ResourceQuotas, PriorityClasses, RuntimeClasses and ComponentStatuses.

use kontiki_api::meta;

use super::{Column, Printer, age_of, column, number, text_or};

pub(super) const RESOURCE_QUOTA: Printer = Printer {
    columns: &[column("Name"), column("Request"), column("Limit"), column("Age")],
    cells: |quota, now| {
        let status = &quota["status"];
        let (mut requests, mut limits) = (Vec::new(), Vec::new());
        let mut names: Vec<_> =
            status["hard"].as_object().into_iter().flatten().map(|(k, _)| k).collect();
        names.sort();
        for name in names {
            let shown = format!(
                "{name}: {}/{}",
                text_or(&status["used"][name], "0"),
                text_or(&status["hard"][name], "0")
            );
            if name.starts_with("limits") { limits.push(shown) } else { requests.push(shown) }
        }
        vec![
            meta::name(quota).into(),
            requests.join(", ").into(),
            limits.join(", ").into(),
            age_of(quota, now),
        ]
    },
};

pub(super) const PRIORITY_CLASS: Printer = Printer {
    columns: &[
        column("Name"),
        number("Value"),
        Column { name: "Global-Default", kind: "boolean", priority: 0 },
        column("Age"),
        column("PreemptionPolicy"),
    ],
    cells: |class, now| {
        vec![
            meta::name(class).into(),
            class["value"].as_i64().unwrap_or_default().into(),
            (class["globalDefault"] == true).into(),
            age_of(class, now),
            class["preemptionPolicy"].as_str().unwrap_or_default().into(),
        ]
    },
};

pub(super) const RUNTIME_CLASS: Printer = Printer {
    columns: &[column("Name"), column("Handler"), column("Age")],
    cells: |class, now| {
        let handler = class["handler"].as_str().unwrap_or_default();
        vec![meta::name(class).into(), handler.into(), age_of(class, now)]
    },
};

pub(super) const COMPONENT_STATUS: Printer = Printer {
    columns: &[column("Name"), column("Status"), column("Message"), column("Error")],
    cells: |component, _| {
        let conditions = component["conditions"].as_array().into_iter().flatten();
        let healthy = conditions.clone().find(|item| item["type"] == "Healthy");
        let text = |field: &str| {
            healthy.and_then(|item| item[field].as_str()).unwrap_or_default().to_owned()
        };
        let status = match text("status").as_str() {
            "True" => "Healthy",
            "False" => "Unhealthy",
            _ => "Unknown",
        };
        vec![
            meta::name(component).into(),
            status.into(),
            text("message").into(),
            text("error").into(),
        ]
    },
};
