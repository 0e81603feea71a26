//! Initial objects other than RBAC: priority classes, the ServiceCIDR, flow control, the
//! StorageClasses of local and replicated volumes, and the IngressClass of the nodes.

use kontiki_access::flowcontrol::defaults;
use kontiki_api::{
    default_class::{INGRESS_MARK, STORAGE_MARK},
    ingress, local_volumes, replicated_volumes,
};
use kontiki_json::{Value, json};
use kontiki_resources::kinds::priority_class::SYSTEM_PRIORITY_CLASSES;

use crate::options::Options;

const RBAC: &str = "rbac.authorization.k8s.io";
const FLOW_CONTROL: &str = "flowcontrol.apiserver.k8s.io";

/// Returns the initial objects, each with its group and resource. `default_class` is the existing
/// default StorageClass. `has_ingress` is true if any Ingress or IngressClass exists.
pub(super) fn all(
    options: &Options,
    default_class: Option<&str>,
    has_ingress: bool,
) -> Vec<(&'static str, &'static str, Value)> {
    let mut all: Vec<(&'static str, &'static str, Value)> = Vec::new();
    for (name, value, description) in SYSTEM_PRIORITY_CLASSES {
        let class = json!({
            "apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass",
            "metadata": {"name": name}, "value": value, "description": description,
        });
        all.push(("scheduling.k8s.io", "priorityclasses", class));
    }
    all.push(("networking.k8s.io", "servicecidrs", service_range(options)));
    all.extend(authentication_reader());
    all.extend(cluster_info_reader());
    if options.has_local_volumes {
        all.push(("storage.k8s.io", "storageclasses", storage_class(default_class)));
        all.push(("storage.k8s.io", "storageclasses", replicated_class()));
    }
    if options.has_ingress {
        all.push(("networking.k8s.io", "ingressclasses", ingress_class(!has_ingress)));
    }
    all.extend(
        defaults::levels()
            .into_iter()
            .map(|one| (FLOW_CONTROL, "prioritylevelconfigurations", one)),
    );
    all.extend(defaults::schemas().into_iter().map(|one| (FLOW_CONTROL, "flowschemas", one)));
    all
}

/// The default ServiceCIDR.
pub(super) fn service_range(options: &Options) -> Value {
    let cidrs: Vec<String> = options.service_cidrs.iter().map(ToString::to_string).collect();
    json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "ServiceCIDR",
        "metadata": {"name": "kubernetes"}, "spec": {"cidrs": cidrs},
    })
}

/// Who may read the ConfigMap from which aggregated API servers learn whom to trust. Their charts
/// bind this role.
fn authentication_reader() -> [(&'static str, &'static str, Value); 2] {
    const NAME: &str = "extension-apiserver-authentication-reader";
    let metadata = |name: &str| {
        json!({
            "name": name, "namespace": "kube-system",
            "labels": {"kubernetes.io/bootstrapping": "rbac-defaults"},
            "annotations": {"rbac.authorization.kubernetes.io/autoupdate": "true"},
        })
    };
    let role = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "Role", "metadata": metadata(NAME),
        "rules": [{
            "apiGroups": [""], "resources": ["configmaps"], "verbs": ["get", "list", "watch"],
            "resourceNames": ["extension-apiserver-authentication"],
        }],
    });
    let user = |name: &str| json!({"apiGroup": RBAC, "kind": "User", "name": name});
    let binding = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "RoleBinding",
        "metadata": metadata(&format!("system::{NAME}")),
        "roleRef": {"apiGroup": RBAC, "kind": "Role", "name": NAME},
        "subjects": [user("system:kube-controller-manager"), user("system:kube-scheduler")],
    });
    [(RBAC, "roles", role), (RBAC, "rolebindings", binding)]
}

/// Lets anyone read the ConfigMap with the API's address and CA, as kubeadm does.
fn cluster_info_reader() -> [(&'static str, &'static str, Value); 2] {
    const NAME: &str = "kontiki:cluster-info";
    let metadata = || json!({"name": NAME, "namespace": "kube-public"});
    let role = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "Role", "metadata": metadata(),
        "rules": [{
            "apiGroups": [""], "resources": ["configmaps"], "verbs": ["get"],
            "resourceNames": ["cluster-info"],
        }],
    });
    let binding = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "RoleBinding", "metadata": metadata(),
        "roleRef": {"apiGroup": RBAC, "kind": "Role", "name": NAME},
        "subjects": [{"apiGroup": RBAC, "kind": "User", "name": "system:anonymous"}],
    });
    [(RBAC, "roles", role), (RBAC, "rolebindings", binding)]
}

/// The StorageClass of local volumes. It is marked as the default only if no other class is. In an
/// upgraded cluster it would otherwise take over, because the newest default class wins.
fn storage_class(default_class: Option<&str>) -> Value {
    let is_default = default_class.is_none().to_string();
    json!({
        "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass",
        "metadata": {
            "name": local_volumes::STORAGE_CLASS,
            "annotations": {STORAGE_MARK: is_default},
        },
        "provisioner": local_volumes::PROVISIONER, "reclaimPolicy": "Delete",
        "volumeBindingMode": "WaitForFirstConsumer", "allowVolumeExpansion": true,
    })
}

/// The class exists also where no volume can be replicated, so that a claim's Event can say why.
fn replicated_class() -> Value {
    json!({
        "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass",
        "metadata": {"name": "replicated"},
        "provisioner": replicated_volumes::PROVISIONER, "reclaimPolicy": "Delete",
        "volumeBindingMode": "WaitForFirstConsumer", "allowVolumeExpansion": true,
    })
}

/// The class of Ingresses that the nodes serve. Where Ingress was in use before, it is not the default:
/// another controller may serve Ingresses without a class.
fn ingress_class(is_default: bool) -> Value {
    json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "IngressClass",
        "metadata": {
            "name": ingress::CLASS,
            "annotations": {INGRESS_MARK: is_default.to_string()},
        },
        "spec": {"controller": ingress::CONTROLLER},
    })
}

/// The conditions of the default ServiceCIDR.
pub(super) fn ready(now: &str) -> Value {
    json!([{
        "type": "Ready", "status": "True", "reason": "", "lastTransitionTime": now,
        "message": "Kubernetes default Service CIDR is ready",
    }])
}

#[cfg(test)]
mod tests {
    use kontiki_api::{Catalogue, meta};

    use super::*;
    use kontiki_resources::{kinds, schema as engine};

    #[test]
    fn local_class_leaves_the_default_to_a_class_of_the_user() {
        let is_default = |class: &Value| meta::annotation(class, STORAGE_MARK) == Some("true");
        assert!(is_default(&storage_class(None)));
        assert!(!is_default(&storage_class(Some("fast"))));
    }

    #[test]
    fn bootstrap_objects_are_valid() {
        let catalogue = Catalogue::builtin();
        for (resource, objects) in [
            ("flowschemas", defaults::schemas()),
            ("prioritylevelconfigurations", defaults::levels()),
            ("storageclasses", vec![storage_class(None), replicated_class()]),
            ("ingressclasses", vec![ingress_class(true)]),
        ] {
            let row = catalogue.find(resource).expect("built in");
            for object in objects {
                let expected = engine::GroupVersionKind {
                    group: &row.group,
                    version: &row.version,
                    kind: &row.kind,
                };
                let mut object = engine::conform_stored(expected, object).expect("it conforms");
                let strategy = kinds::strategy(&row.group, &row.resource);
                strategy.set_defaults(&mut object);
                let errors = strategy.validate(&object);
                assert!(errors.is_empty(), "{}: {}", meta::name(&object), errors.aggregate());
            }
        }
    }
}
