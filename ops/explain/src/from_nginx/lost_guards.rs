//! Finds the annotations that protect an Ingress in ingress-nginx, but not here.

use std::collections::BTreeSet;

use ipnet::IpNet;
use kontiki_api::{Object, k8s_openapi::api::networking::v1::Ingress};

/// Returns a remark for each such annotation of an Ingress, or of another one with the same host.
pub(super) fn remarks(ingress: &Ingress, served: &[&Ingress]) -> Vec<String> {
    let mut remarks = Vec::new();
    for name in ["allowlist-source-range", "whitelist-source-range"] {
        if annotation(ingress, name) == Some("") {
            remarks.push(format!("its empty {name} will restrict nothing"));
        }
    }
    let own_hosts: BTreeSet<&str> = hosts(ingress).collect();
    let protocol = annotation(ingress, "backend-protocol").unwrap_or_default();
    let checks_no_pod =
        protocol.ends_with(['S', 's']) && annotation(ingress, "proxy-ssl-secret").is_none();
    for other in served.iter().filter(|other| hosts(other).any(|host| own_hosts.contains(host))) {
        let is_foreign = other.namespace() != ingress.namespace();
        for (name, is_lost) in [
            ("auth-tls-secret", is_foreign),
            ("server-snippet", is_foreign),
            ("proxy-ssl-secret", checks_no_pod),
        ] {
            if is_lost && annotation(other, name).is_some_and(|value| !value.is_empty()) {
                remarks.push(format!(
                    "the {name} of {}/{} will not cover this Ingress; only its own counts",
                    other.namespace(),
                    other.name()
                ));
            }
        }
    }
    remarks
}

/// Returns a remark if an Ingress evades the ranges that its class has taken from a load balancer.
pub(super) fn evades(ingress: &Ingress, admitted: &[IpNet]) -> Option<String> {
    if admitted.is_empty() {
        return None;
    }
    if annotation(ingress, "satisfy").is_some_and(|value| value.eq_ignore_ascii_case("any")) {
        let remark =
            "with satisfy: any, either the load balancer's ranges or a login will be enough";
        return Some(remark.to_owned());
    }
    let names = ["allowlist-source-range", "whitelist-source-range"];
    let own =
        names.iter().find_map(|name| kontiki_annotations::ranges(annotation(ingress, name)?))?;
    let wider = own.iter().find(|range| !admitted.iter().any(|outer| outer.contains(*range)))?;
    Some(format!("its range {wider} will be admitted beyond the load balancer's; narrow it"))
}

fn annotation<'a>(ingress: &'a Ingress, name: &str) -> Option<&'a str> {
    let key = format!("nginx.ingress.kubernetes.io/{name}");
    Some(ingress.metadata.annotations.as_ref()?.get(&key)?.trim())
}

pub(super) fn hosts(ingress: &Ingress) -> impl Iterator<Item = &str> {
    let rules = ingress.spec.iter().flat_map(|spec| &spec.rules).flatten();
    rules.map(|rule| rule.host.as_deref().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use kontiki_json::json;

    use super::*;

    fn ingress(namespace: &str, host: &str, name: &str, value: &str) -> Ingress {
        let object =
            json!({"metadata": {"namespace": namespace}, "spec": {"rules": [{"host": host}]}});
        let mut ingress = Ingress::read(&object).unwrap();
        let key = format!("nginx.ingress.kubernetes.io/{name}");
        ingress.metadata.annotations = Some([(key, value.to_owned())].into());
        ingress
    }

    #[test]
    fn guards_that_end_are_named() {
        let own = ingress("shop", "shop.example", "backend-protocol", "HTTPS");
        for (namespace, host, name, expected) in [
            ("shop", "shop.example", "auth-tls-secret", 0),
            ("blog", "shop.example", "auth-tls-secret", 1),
            ("blog", "shop.example", "server-snippet", 1),
            ("blog", "blog.example", "server-snippet", 0),
            ("shop", "shop.example", "proxy-ssl-secret", 1),
        ] {
            let other = ingress(namespace, host, name, "value");
            assert_eq!(remarks(&own, &[&own, &other]).len(), expected, "{namespace} {name}");
        }
        assert_eq!(remarks(&ingress("shop", "", "allowlist-source-range", " "), &[]).len(), 1);
    }
}
