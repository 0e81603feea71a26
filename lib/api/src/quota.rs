//! Resource quotas: the usage of an object, the quotas that it counts for, and their limits.
//!
//! Admission and the quota controller share these functions, so that both compute the same usage.
//! They work on JSON values by group and resource. Resources without specific rules count as
//! `count/RESOURCE.GROUP`.

mod charge;
mod devices;
mod pods;
mod requirements;
mod storage;

use std::collections::BTreeMap;

use jiff::Timestamp;
use kontiki_json::{Map, Value};

use crate::quantity::Quantity;

pub use charge::{calculate_usage, charge};
pub use devices::{
    CLASS_PREFIX, DeviceObjects, EXTENDED_RESOURCE_CLAIM, is_extended_request,
    limits_extended_resource,
};
pub use requirements::ComputeResources;

/// Quantities by resource name.
pub type ResourceList = BTreeMap<String, Quantity>;

/// Resources of the core group that quotas can also limit without `count/`.
const LEGACY_COUNT_NAMES: [&str; 4] =
    ["configmaps", "replicationcontrollers", "resourcequotas", "secrets"];

/// What the usage of an object depends on, besides the object.
#[derive(Clone, Copy)]
pub struct UsageContext<'a> {
    pub now: Timestamp,
    /// Without them, a ResourceClaim uses no extended resources.
    pub devices: Option<&'a dyn DeviceObjects>,
}

impl From<Timestamp> for UsageContext<'_> {
    fn from(now: Timestamp) -> Self {
        UsageContext { now, devices: None }
    }
}

/// Computes the usage of one resource type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Evaluator<'a> {
    pub group: &'a str,
    /// Plural resource name.
    pub resource: &'a str,
}

impl Evaluator<'_> {
    fn is_core(self, resource: &str) -> bool {
        self.group.is_empty() && self.resource == resource
    }

    /// `count/RESOURCE` or `count/RESOURCE.GROUP`.
    fn count_name(self) -> String {
        if self.group.is_empty() {
            format!("count/{}", self.resource)
        } else {
            format!("count/{}.{}", self.resource, self.group)
        }
    }

    /// Whether a resource name in a quota counts objects of this type.
    pub fn tracks(self, name: &str) -> bool {
        if name == self.count_name() {
            return true;
        }
        match (self.group, self.resource) {
            ("", "pods") => pods::tracks(name),
            ("", "services") => {
                matches!(name, "services" | "services.nodeports" | "services.loadbalancers")
            }
            ("", "persistentvolumeclaims") => storage::tracks(name),
            ("", resource) => LEGACY_COUNT_NAMES.contains(&resource) && name == resource,
            ("resource.k8s.io", "resourceclaims") => devices::tracks(name),
            _ => false,
        }
    }

    pub fn usage<'a>(self, object: &Value, context: impl Into<UsageContext<'a>>) -> ResourceList {
        let context = context.into();
        let mut usage = ResourceList::from([(self.count_name(), Quantity::from_units(1))]);
        match (self.group, self.resource) {
            ("", "pods") => pods::add_usage(object, context.now, &mut usage),
            ("", "services") => services(object, &mut usage),
            ("", "persistentvolumeclaims") => storage::add_usage(object, &mut usage),
            ("", resource) if LEGACY_COUNT_NAMES.contains(&resource) => {
                usage.insert(resource.to_owned(), Quantity::from_units(1));
            }
            ("resource.k8s.io", "resourceclaims") => {
                devices::add_usage(object, context, &mut usage)
            }
            _ => {}
        }
        usage
    }
}

fn services(service: &Value, usage: &mut ResourceList) {
    let ports = service["spec"]["ports"].as_array().map_or(0, Vec::len);
    let count = |number: usize| Quantity::from_units(i64::try_from(number).unwrap_or(i64::MAX));
    let (mut node_ports, mut balancers) = (0, 0);
    match service["spec"]["type"].as_str() {
        Some("NodePort") => node_ports = ports,
        Some("LoadBalancer") => {
            balancers = 1;
            node_ports = ports;
            if service["spec"]["allocateLoadBalancerNodePorts"] == false {
                let all = service["spec"]["ports"].as_array().into_iter().flatten();
                node_ports = all.filter(|port| port["nodePort"].as_i64().unwrap_or(0) != 0).count();
            }
        }
        _ => {}
    }
    usage.insert("services".to_owned(), count(1));
    usage.insert("services.nodeports".to_owned(), count(node_ports));
    usage.insert("services.loadbalancers".to_owned(), count(balancers));
}

/// Whether a name is an extended resource, such as `example.com/gpu`.
pub fn is_extended_resource(name: &str) -> bool {
    let native = !name.contains('/') || name.contains("kubernetes.io/");
    !native && !name.starts_with("requests.")
}

/// Parses a resource list; invalid quantities are skipped.
pub fn parse_list(list: &Value) -> ResourceList {
    let entries = list.as_object().into_iter().flatten();
    entries
        .filter_map(|(name, text)| Some((name.to_string(), Quantity::parse(text.as_str()?).ok()?)))
        .collect()
}

pub fn encode_list(usage: &ResourceList) -> Value {
    let entries = usage.iter().map(|(name, amount)| (name.clone(), amount.to_string().into()));
    Value::Object(entries.collect::<Map>())
}

/// Whether an object counts for a quota: the quota limits a resource of this type and all scopes
/// match.
pub fn matches(quota: &Value, evaluator: Evaluator<'_>, object: &Value) -> bool {
    let hard = quota["status"]["hard"].as_object();
    let names = hard.into_iter().flatten().map(|(name, _)| name);
    names.into_iter().any(|name| evaluator.tracks(name)) && in_scope(quota, evaluator, object)
}

/// Whether an object matches all scopes of a quota.
pub fn in_scope(quota: &Value, evaluator: Evaluator<'_>, object: &Value) -> bool {
    let spec = &quota["spec"];
    let scopes = spec["scopes"].as_array().into_iter().flatten();
    let selected = spec["scopeSelector"]["matchExpressions"].as_array().into_iter().flatten();
    let holds = |scope: &Value, expression: &Value| {
        let scope = scope.as_str().unwrap_or_default();
        if evaluator.is_core("persistentvolumeclaims") {
            return storage::in_scope(object, scope, expression);
        }
        evaluator.is_core("pods") && pods::in_scope(object, scope, expression)
    };
    let exists = kontiki_json::json!({"operator": "Exists"});
    scopes.into_iter().all(|scope| holds(scope, &exists))
        && selected.into_iter().all(|expression| holds(&expression["scopeName"], expression))
}

/// Whether an optional class name matches a scope selector expression.
fn matches_class(class: Option<&str>, expression: &Value) -> bool {
    let class = class.filter(|class| !class.is_empty());
    let values = expression["values"].as_array();
    let named = values.is_some_and(|all| all.iter().any(|value| value.as_str() == class));
    match expression["operator"].as_str() {
        Some("Exists") => class.is_some(),
        Some("DoesNotExist") => class.is_none(),
        Some("In") => class.is_some() && named,
        Some("NotIn") => class.is_none() || !named,
        _ => false,
    }
}

#[cfg(test)]
mod tests;
