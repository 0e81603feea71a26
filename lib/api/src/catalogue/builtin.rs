//! The built-in resources, sorted by kind. A new resource is one more entry here (core group) or in
//! [`groups`].

mod dsl;
mod groups;

use super::{ApiResource, Scope};
use dsl::{ALL_BUT_COLLECTION, CONNECT, EDIT, GroupVersionName, PROXY, resource};

const CORE: GroupVersionName = ("", "v1");
const API_EXTENSIONS: GroupVersionName = ("apiextensions.k8s.io", "v1");

pub(super) fn resources() -> Vec<ApiResource> {
    let mut resources = core();
    resources.push(
        resource(
            API_EXTENSIONS,
            "CustomResourceDefinition",
            "customresourcedefinitions",
            Scope::Cluster,
        )
        .short("crd")
        .short("crds")
        .category("api-extensions")
        .status(),
    );
    resources.extend(groups::resources());
    resources
}

fn core() -> Vec<ApiResource> {
    vec![
        resource(CORE, "Binding", "bindings", Scope::Namespaced).verbs(&["create"]),
        resource(CORE, "ComponentStatus", "componentstatuses", Scope::Cluster)
            .short("cs")
            .verbs(&["get", "list"])
            .deprecated("v1 ComponentStatus is deprecated in v1.19+"),
        resource(CORE, "ConfigMap", "configmaps", Scope::Namespaced).short("cm"),
        resource(CORE, "Endpoints", "endpoints", Scope::Namespaced).short("ep").deprecated(
            "v1 Endpoints is deprecated in v1.33+; use discovery.k8s.io/v1 EndpointSlice",
        ),
        event(),
        resource(CORE, "LimitRange", "limitranges", Scope::Namespaced).short("limits"),
        resource(CORE, "Namespace", "namespaces", Scope::Cluster)
            .short("ns")
            .verbs(ALL_BUT_COLLECTION)
            .sub("finalize", "Namespace", &["update"])
            .status()
            .field("status.phase"),
        resource(CORE, "Node", "nodes", Scope::Cluster)
            .short("no")
            .sub("proxy", "NodeProxyOptions", PROXY)
            .status()
            .flag("spec.unschedulable"),
        resource(CORE, "PersistentVolumeClaim", "persistentvolumeclaims", Scope::Namespaced)
            .short("pvc")
            .status(),
        resource(CORE, "PersistentVolume", "persistentvolumes", Scope::Cluster)
            .short("pv")
            .status(),
        pod(),
        resource(CORE, "PodTemplate", "podtemplates", Scope::Namespaced),
        resource(CORE, "ReplicationController", "replicationcontrollers", Scope::Namespaced)
            .short("rc")
            .category("all")
            .scale()
            .status()
            .count("status.replicas"),
        resource(CORE, "ResourceQuota", "resourcequotas", Scope::Namespaced)
            .short("quota")
            .status(),
        resource(CORE, "Secret", "secrets", Scope::Namespaced).field("type"),
        resource(CORE, "ServiceAccount", "serviceaccounts", Scope::Namespaced).short("sa").sub_in(
            "token",
            ("authentication.k8s.io", "v1"),
            "TokenRequest",
            &["create"],
        ),
        resource(CORE, "Service", "services", Scope::Namespaced)
            .short("svc")
            .category("all")
            .sub("proxy", "ServiceProxyOptions", PROXY)
            .status()
            .field("spec.clusterIP")
            .field("spec.type"),
    ]
}

fn event() -> ApiResource {
    resource(CORE, "Event", "events", Scope::Namespaced)
        .short("ev")
        .field("involvedObject.kind")
        .field("involvedObject.namespace")
        .field("involvedObject.name")
        .field("involvedObject.uid")
        .field("involvedObject.apiVersion")
        .field("involvedObject.resourceVersion")
        .field("involvedObject.fieldPath")
        .field("reason")
        .either("reportingComponent", &["reportingComponent", "source.component"])
        .either("source", &["source.component", "reportingComponent"])
        .field("type")
}

fn pod() -> ApiResource {
    resource(CORE, "Pod", "pods", Scope::Namespaced)
        .short("po")
        .category("all")
        .sub("attach", "PodAttachOptions", CONNECT)
        .sub("binding", "Binding", &["create"])
        .sub("ephemeralcontainers", "Pod", EDIT)
        .sub_in("eviction", ("policy", "v1"), "Eviction", &["create"])
        .sub("exec", "PodExecOptions", CONNECT)
        .sub("log", "Pod", &["get"])
        .sub("portforward", "PodPortForwardOptions", CONNECT)
        .sub("proxy", "PodProxyOptions", PROXY)
        .sub("resize", "Pod", EDIT)
        .sub("status", "Pod", EDIT)
        .field("spec.nodeName")
        .field("spec.restartPolicy")
        .field("spec.schedulerName")
        .field("spec.serviceAccountName")
        .flag("spec.hostNetwork")
        .field("status.phase")
        .field("status.podIP")
        .field("status.nominatedNodeName")
}
