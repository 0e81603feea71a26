//! Server-side printing: the tables that `kubectl get` shows.
//!
//! Each kind has a list of columns and a function from object to cells. Both match upstream,
//! because scripts parse them.

mod admission;
mod api_service;
mod certificate_signing_request;
mod config_map;
mod controller_revision;
mod cron_job;
mod daemon_set;
mod deployment;
mod devices;
mod endpoint_slice;
mod endpoints;
mod event;
mod flow_control;
mod horizontal_pod_autoscaler;
mod ingress;
mod job;
mod lease;
mod namespace;
mod network;
mod node;
mod pod;
mod pod_disruption_budget;
mod pod_template;
mod policy;
mod replica_set;
mod replication_controller;
mod resource_metrics;
mod role_binding;
mod scale;
mod secret;
mod service;
mod service_account;
mod stateful_set;
mod storage;
mod volume;
mod workload;

use std::borrow::Borrow;

use jiff::Timestamp;
use kontiki_api::{age::age, meta};
use kontiki_json::{Value, json};

/// One column of a table.
#[derive(Clone, Copy, Debug)]
pub struct Column {
    pub name: &'static str,
    /// `string`, `integer` or `boolean`.
    pub kind: &'static str,
    /// 0 is always shown, 1 only with `-o wide`.
    pub priority: i32,
}

/// The columns and cells of one kind.
pub struct Printer {
    pub columns: &'static [Column],
    /// Returns a cell for each column.
    pub cells: fn(&Value, Timestamp) -> Vec<Value>,
}

impl Column {
    /// The format of its cells, where upstream names one.
    fn format(&self) -> &'static str {
        match self.name {
            "Name" => "name",
            "cpu" | "memory" => "quantity",
            "Window" => "duration",
            _ => "",
        }
    }
}

const fn column(name: &'static str) -> Column {
    Column { name, kind: "string", priority: 0 }
}

const fn number(name: &'static str) -> Column {
    Column { name, kind: "integer", priority: 0 }
}

const fn wide(name: &'static str) -> Column {
    Column { name, kind: "string", priority: 1 }
}

const ADMISSION: &str = "admissionregistration.k8s.io";

/// Printers by group and resource, in alphabetical order.
static PRINTERS: &[(&str, &str, Printer)] = &[
    ("", "bindings", DEFAULT),
    ("", "componentstatuses", policy::COMPONENT_STATUS),
    ("", "configmaps", config_map::PRINTER),
    ("", "endpoints", endpoints::PRINTER),
    ("", "events", event::PRINTER),
    ("", "limitranges", DEFAULT),
    ("", "namespaces", namespace::PRINTER),
    ("", "nodes", node::PRINTER),
    ("", "persistentvolumeclaims", volume::PERSISTENT_VOLUME_CLAIM),
    ("", "persistentvolumes", volume::PERSISTENT_VOLUME),
    ("", "pods", pod::PRINTER),
    ("", "podtemplates", pod_template::PRINTER),
    ("", "replicationcontrollers", replication_controller::PRINTER),
    ("", "resourcequotas", policy::RESOURCE_QUOTA),
    ("", "secrets", secret::PRINTER),
    ("", "serviceaccounts", service_account::PRINTER),
    ("", "services", service::PRINTER),
    (ADMISSION, "mutatingadmissionpolicies", admission::MUTATING_POLICY),
    (ADMISSION, "mutatingadmissionpolicybindings", admission::POLICY_BINDING),
    (ADMISSION, "mutatingwebhookconfigurations", admission::WEBHOOKS),
    (ADMISSION, "validatingadmissionpolicies", admission::VALIDATING_POLICY),
    (ADMISSION, "validatingadmissionpolicybindings", admission::POLICY_BINDING),
    (ADMISSION, "validatingwebhookconfigurations", admission::WEBHOOKS),
    ("apiextensions.k8s.io", "customresourcedefinitions", DEFAULT),
    ("apiregistration.k8s.io", "apiservices", api_service::PRINTER),
    ("apps", "controllerrevisions", controller_revision::PRINTER),
    ("apps", "daemonsets", daemon_set::PRINTER),
    ("apps", "deployments", deployment::PRINTER),
    ("apps", "replicasets", replica_set::PRINTER),
    ("apps", "statefulsets", stateful_set::PRINTER),
    ("autoscaling", "horizontalpodautoscalers", horizontal_pod_autoscaler::PRINTER),
    ("batch", "cronjobs", cron_job::PRINTER),
    ("batch", "jobs", job::PRINTER),
    ("certificates.k8s.io", "certificatesigningrequests", certificate_signing_request::PRINTER),
    ("coordination.k8s.io", "leases", lease::PRINTER),
    ("discovery.k8s.io", "endpointslices", endpoint_slice::PRINTER),
    ("events.k8s.io", "events", event::EVENTS_V1),
    ("flowcontrol.apiserver.k8s.io", "flowschemas", flow_control::FLOW_SCHEMA),
    ("flowcontrol.apiserver.k8s.io", "prioritylevelconfigurations", flow_control::PRIORITY_LEVEL),
    ("metrics.k8s.io", "nodes", resource_metrics::NODE_METRICS),
    ("metrics.k8s.io", "pods", resource_metrics::POD_METRICS),
    ("networking.k8s.io", "ingressclasses", ingress::INGRESS_CLASS),
    ("networking.k8s.io", "ingresses", ingress::PRINTER),
    ("networking.k8s.io", "ipaddresses", network::IP_ADDRESS),
    ("networking.k8s.io", "networkpolicies", network::NETWORK_POLICY),
    ("networking.k8s.io", "servicecidrs", network::SERVICE_CIDR),
    ("node.k8s.io", "runtimeclasses", policy::RUNTIME_CLASS),
    ("policy", "poddisruptionbudgets", pod_disruption_budget::PRINTER),
    ("rbac.authorization.k8s.io", "clusterrolebindings", role_binding::PRINTER),
    ("rbac.authorization.k8s.io", "clusterroles", DEFAULT),
    ("rbac.authorization.k8s.io", "rolebindings", role_binding::PRINTER),
    ("rbac.authorization.k8s.io", "roles", DEFAULT),
    ("resource.k8s.io", "deviceclasses", DEFAULT),
    ("resource.k8s.io", "resourceclaims", devices::RESOURCE_CLAIM),
    ("resource.k8s.io", "resourceclaimtemplates", DEFAULT),
    ("resource.k8s.io", "resourceslices", devices::RESOURCE_SLICE),
    ("scheduling.k8s.io", "priorityclasses", policy::PRIORITY_CLASS),
    ("storage.k8s.io", "csidrivers", storage::CSI_DRIVER),
    ("storage.k8s.io", "csinodes", storage::CSI_NODE),
    ("storage.k8s.io", "csistoragecapacities", storage::CSI_STORAGE_CAPACITY),
    ("storage.k8s.io", "storageclasses", storage::STORAGE_CLASS),
    ("storage.k8s.io", "volumeattachments", storage::VOLUME_ATTACHMENT),
    ("storage.k8s.io", "volumeattributesclasses", storage::VOLUME_ATTRIBUTES_CLASS),
];

/// The printer of kinds without columns of their own.
const DEFAULT: Printer =
    Printer { columns: &[column("Name"), column("Created At")], cells: plain_cells };

fn plain_cells(object: &Value, _: Timestamp) -> Vec<Value> {
    vec![meta::name(object).into(), meta::text(object, "creationTimestamp").into()]
}

/// The printer in the table, if there is one.
pub fn find(group: &str, resource: &str) -> Option<&'static Printer> {
    let found = PRINTERS.iter().find(|(g, r, _)| (*g, *r) == (group, resource));
    found.map(|(_, _, printer)| printer)
}

/// The printer of the Scale subresource.
pub static SCALE: Printer = scale::PRINTER;

pub fn printer(group: &str, resource: &str) -> &'static Printer {
    find(group, resource).unwrap_or(&DEFAULT)
}

/// How much of each object a table row includes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IncludeObject {
    None,
    Metadata,
    Object,
}

/// Converts objects to rows of tables.
pub trait TableConvertor: Send + Sync {
    fn definitions(&self) -> Value;

    /// A cell for each column.
    fn cells(&self, object: &Value, now: Timestamp) -> Vec<Value>;

    /// A Table of objects, in a version of `meta.k8s.io`.
    fn table(
        &self,
        objects: &[Value],
        include: IncludeObject,
        now: Timestamp,
        meta: &str,
    ) -> Value {
        let rows: Vec<Value> =
            objects.iter().map(|object| self.row(object, now, include, meta)).collect();
        json!({
            "kind": "Table",
            "apiVersion": meta,
            "metadata": {},
            "columnDefinitions": self.definitions(),
            "rows": rows,
        })
    }

    fn row(&self, object: &Value, now: Timestamp, include: IncludeObject, meta: &str) -> Value {
        let mut row = json!({ "cells": self.cells(object, now) });
        match include {
            IncludeObject::None => {}
            IncludeObject::Metadata => {
                row["object"] = json!({
                    "kind": "PartialObjectMetadata",
                    "apiVersion": meta,
                    "metadata": object["metadata"],
                });
            }
            IncludeObject::Object => row["object"] = object.clone(),
        }
        row
    }
}

impl TableConvertor for &'static Printer {
    fn definitions(&self) -> Value {
        (**self).definitions()
    }

    fn cells(&self, object: &Value, now: Timestamp) -> Vec<Value> {
        (**self).cells(object, now)
    }
}

impl TableConvertor for Printer {
    fn definitions(&self) -> Value {
        let definition = |column: &Column| {
            json!({
                "name": column.name,
                "type": column.kind,
                "format": column.format(),
                "description": "",
                "priority": column.priority,
            })
        };
        self.columns.iter().map(definition).collect()
    }

    fn cells(&self, object: &Value, now: Timestamp) -> Vec<Value> {
        let cells = (self.cells)(object, now);
        assert_eq!(cells.len(), self.columns.len(), "a cell for every column");
        cells
    }
}

/// Joins the first `max` items, and says how many more there are.
fn join_first<S: Borrow<str>>(items: &[S], max: usize, separator: &str) -> String {
    let shown = items[..items.len().min(max)].join(separator);
    match items.len().saturating_sub(max) {
        0 => shown,
        more => format!("{shown} + {more} more..."),
    }
}

/// A string, quantity or number as text, or `absent`.
fn text_or(value: &Value, absent: &str) -> String {
    match value {
        Value::Null => absent.to_owned(),
        Value::String(text) => text.to_string(),
        other => other.to_string(),
    }
}

fn age_of(object: &Value, now: Timestamp) -> Value {
    age(meta::text(object, "creationTimestamp"), now).into()
}

#[cfg(test)]
mod tests;
