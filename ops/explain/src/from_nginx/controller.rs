//! An installation of ingress-nginx, as its workload describes it.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use kontiki_api::{Object, k8s_openapi::api::core::v1::Service, meta};
use kontiki_command::object::{items, text};
use kontiki_json::Value;

pub(super) struct Controller {
    pub(super) namespace: String,
    pub(super) name: String,
    /// The controller's flags, without their leading dashes. A switch has the value `true`.
    flags: BTreeMap<String, String>,
    pod_template: Value,
}

impl Controller {
    pub(super) fn read(workload: &Value) -> Option<Controller> {
        let words = |container: &Value| -> Vec<String> {
            let all = items(&container["command"]).iter().chain(items(&container["args"]));
            all.map(|word| text(word).to_owned()).collect()
        };
        let pod_template = workload["spec"]["template"].clone();
        let container = items(&pod_template["spec"]["containers"]).iter().find(|container| {
            words(container).iter().any(|word| word.ends_with("/nginx-ingress-controller"))
        })?;
        let command = words(container);
        let namespace = meta::namespace(workload);
        let mut flags = BTreeMap::new();
        for (index, word) in command.iter().enumerate() {
            let Some(flag) = word.strip_prefix("--") else { continue };
            let next = command.get(index + 1).filter(|next| !next.starts_with('-'));
            let (name, value) =
                flag.split_once('=').unwrap_or((flag, next.map_or("true", |next| next)));
            flags.insert(name.to_owned(), expand(value, container, namespace));
        }
        let name = meta::name(workload).to_owned();
        Some(Controller { namespace: namespace.to_owned(), name, flags, pod_template })
    }

    /// Fails if a flag that selects the ConfigMap or the class contains an unresolved
    /// `$(VARIABLE)`.
    pub(super) fn check_resolved(&self) -> Result<()> {
        for flag in ["configmap", "controller-class", "ingress-class"] {
            let value = self.flag(flag).unwrap_or_default();
            ensure!(
                !value.contains("$("),
                "cannot resolve --{flag}={value} of {}/{}; write the variable's value into the flag",
                self.namespace,
                self.name
            );
        }
        Ok(())
    }

    /// Whether the Service selects this controller's pods or is its `--publish-service`.
    pub(super) fn is_behind(&self, service: &Service) -> bool {
        let selector = service.spec.as_ref().and_then(|spec| spec.selector.as_ref());
        let has_label = |(key, value): (&String, &String)| {
            meta::label(&self.pod_template, key) == Some(value.as_str())
        };
        let selects =
            selector.is_some_and(|labels| !labels.is_empty() && labels.iter().all(has_label));
        let name = format!("{}/{}", service.namespace(), service.name());
        (selects && service.namespace() == self.namespace)
            || self.flag("publish-service") == Some(name.as_str())
    }

    /// Whether its pods listen at the addresses of their nodes.
    pub(super) fn is_on_host(&self) -> bool {
        let spec = &self.pod_template["spec"];
        let mut ports =
            items(&spec["containers"]).iter().flat_map(|container| items(&container["ports"]));
        spec["hostNetwork"].as_bool() == Some(true) || ports.any(|port| !port["hostPort"].is_null())
    }

    /// Returns a flag's value, or `None` if the flag is missing or turned off.
    pub(super) fn flag(&self, name: &str) -> Option<&str> {
        self.flags.get(name).map(String::as_str).filter(|value| !matches!(*value, "" | "false"))
    }
}

/// Replaces each `$(VARIABLE)` whose value is defined in the workload.
fn expand(argument: &str, container: &Value, namespace: &str) -> String {
    let mut expanded = argument.to_owned();
    // Variables are expanded in reverse order, because a variable may refer to earlier ones.
    for variable in items(&container["env"]).iter().rev() {
        let field = text(&variable["valueFrom"]["fieldRef"]["fieldPath"]);
        let value = if field == "metadata.namespace" {
            Some(namespace)
        } else {
            variable["value"].as_str()
        };
        if let Some(value) = value {
            expanded = expanded.replace(&format!("$({})", text(&variable["name"])), value);
        }
    }
    // ingress-nginx requires `POD_NAMESPACE` to be its own namespace.
    expanded.replace("$(POD_NAMESPACE)", namespace)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::yaml;

    #[test]
    fn variables_in_flags_are_resolved_or_refused() {
        let read = |value: &str| {
            let workload = "{metadata: {namespace: edge}, spec: {template: {spec: {containers: [{\
                args: [/nginx-ingress-controller, '--configmap=VALUE'], env: [\
                {name: OWN, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}, \
                {name: MAP, value: '$(OWN)/nginx'}, {name: HIDDEN, valueFrom: {secretKeyRef: {}}}]}]}}}}";
            Controller::read(&yaml(&workload.replace("VALUE", value))).unwrap()
        };
        assert_eq!(read("$(MAP)").flag("configmap"), Some("edge/nginx"));
        read("$(MAP)").check_resolved().unwrap();
        read("edge/$(HIDDEN)").check_resolved().unwrap_err();
    }
}
