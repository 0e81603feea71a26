//! Warnings about Services.

use crate::kinds::{common_warnings, field::Field};

const TOPOLOGY_AWARE_HINTS: &str = "service.kubernetes.io/topology-aware-hints";
const TOPOLOGY_MODE: &str = "service.kubernetes.io/topology-mode";

/// Returns all warnings about a Service.
pub(super) fn service_warnings(service: &Field<'_>) -> Vec<String> {
    let spec = service.child("spec");
    let (kind, external) = (spec.child("type"), spec.child("externalIPs"));
    let named = kind.text() == "ExternalName";
    let headless = kind.text() == "ClusterIP" && spec.child("clusterIP").text() == "None";
    let mut warnings = Vec::new();
    if service.child("metadata").child("annotations").has(TOPOLOGY_AWARE_HINTS) {
        warnings.push(format!(
            "annotation {TOPOLOGY_AWARE_HINTS} is deprecated, please use {TOPOLOGY_MODE} instead"
        ));
    }
    warnings.extend(
        spec.child("clusterIPs").items().filter_map(|item| common_warnings::ip_warning(&item)),
    );
    if headless {
        let ignored = [
            ("loadBalancerIP", !spec.child("loadBalancerIP").is_empty()),
            ("externalIPs", !external.is_empty()),
            ("SessionAffinity", spec.child("sessionAffinity").text() != "None"),
        ];
        for (field, _) in ignored.iter().filter(|(_, given)| *given) {
            warnings.push(format!("spec.{field} is ignored for headless services"));
        }
    }
    warnings.extend(external.items().filter_map(|item| common_warnings::ip_warning(&item)));
    if !external.is_empty() && !headless && !named {
        let what =
            "spec.externalIPs is deprecated and may no longer be implemented in some clusters";
        warnings.push(what.to_owned());
    }
    warnings.extend(common_warnings::ip_warning(&spec.child("loadBalancerIP")));
    warnings.extend(
        spec.child("loadBalancerSourceRanges")
            .items()
            .flat_map(|item| common_warnings::cidr_warning(&item)),
    );
    if named && !external.is_empty() {
        warnings.push("spec.externalIPs is ignored when spec.type is \"ExternalName\"".to_owned());
    }
    if !named && !spec.child("externalName").is_empty() {
        let what = "spec.externalName is ignored when spec.type is not \"ExternalName\"";
        warnings.push(what.to_owned());
    }
    if spec.child("trafficDistribution").text() == "PreferClose" {
        let what =
            "spec.trafficDistribution: \"PreferClose\" is deprecated; use \"PreferSameZone\"";
        warnings.push(what.to_owned());
    }
    warnings
}
