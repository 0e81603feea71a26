//! Resource usage of nodes and pods, with metrics-server's columns.

use kontiki_api::{meta, quantity::Quantity};
use kontiki_json::Value;

use super::{Column, Printer, column, text_or};

const COLUMNS: &[Column] = &[column("Name"), column("cpu"), column("memory"), column("Window")];

pub(super) const NODE_METRICS: Printer = Printer {
    columns: COLUMNS,
    cells: |node, _| cells(node, &|resource| text_or(&node["usage"][resource], "0")),
};

pub(super) const POD_METRICS: Printer = Printer {
    columns: COLUMNS,
    cells: |pod, _| {
        cells(pod, &|resource| {
            let containers = pod["containers"].as_array().into_iter().flatten();
            let amounts = containers.filter_map(|one| one["usage"][resource].as_str());
            let amounts = amounts.filter_map(|amount| Quantity::parse(amount).ok());
            amounts.fold(Quantity::default(), |all, one| all + one).to_string()
        })
    },
};

fn cells(object: &Value, usage: &dyn Fn(&str) -> String) -> Vec<Value> {
    vec![
        meta::name(object).into(),
        usage("cpu").into(),
        usage("memory").into(),
        text_or(&object["window"], "").into(),
    ]
}
