//! Lists how the kubelet handles every field of a pod's containers. The tests fail when a new
//! release of the API adds a field that is not listed.

use std::collections::BTreeSet;

use k8s_openapi::{
    api::core::v1::{
        Container, EnvVarSource, PodSecurityContext, PodSpec, SecurityContext, VolumeMount,
    },
    schemars::{JsonSchema, SchemaGenerator},
};

/// Sent to the runtime.
const SENT: &str = "sent";
/// Implemented by the kubelet.
const IMPLEMENTED: &str = "implemented by the kubelet";
/// Sent to the runtime, or the pod is rejected where it is not supported.
const SENT_OR_REJECTED: &str =
    "sent, or rejected where the runtime or the node does not support it";
/// A new pod is rejected if the field excludes the node.
const ADMISSION: &str = "compared with the node at admission";
/// Not relevant for a kubelet on Linux.
const NOT_RELEVANT: &str = "not for this kubelet";

fn check<T: JsonSchema>(table: &[(&str, &[&str])]) {
    let schema = T::json_schema(&mut SchemaGenerator::default());
    let fields: BTreeSet<&str> =
        schema.get("properties").unwrap().as_object().unwrap().keys().map(String::as_str).collect();
    let listed: BTreeSet<&str> =
        table.iter().flat_map(|(_, fields)| fields.iter().copied()).collect();
    assert_eq!(listed, fields, "{}", T::schema_name());
    let entries = table.iter().map(|(_, fields)| fields.len()).sum::<usize>();
    assert_eq!(entries, fields.len(), "{} has a field twice", T::schema_name());
}

#[test]
fn every_field_of_security_contexts_is_accounted_for() {
    check::<PodSecurityContext>(&[
        (SENT, &["fsGroup", "runAsGroup", "runAsUser", "seccompProfile", "supplementalGroups"]),
        (IMPLEMENTED, &["fsGroupChangePolicy", "runAsNonRoot", "seLinuxChangePolicy"]),
        (
            SENT_OR_REJECTED,
            &["appArmorProfile", "seLinuxOptions", "supplementalGroupsPolicy", "sysctls"],
        ),
        (NOT_RELEVANT, &["windowsOptions"]),
    ]);
    check::<SecurityContext>(&[
        (
            SENT,
            &[
                "allowPrivilegeEscalation",
                "capabilities",
                "privileged",
                "procMount",
                "readOnlyRootFilesystem",
                "runAsGroup",
                "runAsUser",
                "seccompProfile",
            ],
        ),
        (IMPLEMENTED, &["runAsNonRoot"]),
        (SENT_OR_REJECTED, &["appArmorProfile", "seLinuxOptions"]),
        (NOT_RELEVANT, &["windowsOptions"]),
    ]);
}

#[test]
fn every_field_of_a_pod_is_accounted_for() {
    check::<PodSpec>(&[
        (
            SENT,
            &[
                "dnsConfig",
                "dnsPolicy",
                "hostIPC",
                "hostNetwork",
                "hostPID",
                "hostname",
                "hostnameOverride",
                "imagePullSecrets",
                "securityContext",
                "setHostnameAsFQDN",
                "shareProcessNamespace",
                "subdomain",
            ],
        ),
        (
            IMPLEMENTED,
            &[
                "activeDeadlineSeconds",
                "containers",
                "enableServiceLinks",
                "ephemeralContainers",
                "hostAliases",
                "initContainers",
                "readinessGates",
                "resourceClaims",
                "resources",
                "restartPolicy",
                "serviceAccountName",
                "terminationGracePeriodSeconds",
            ],
        ),
        (ADMISSION, &["affinity", "nodeSelector", "tolerations"]),
        (SENT_OR_REJECTED, &["hostUsers", "os", "runtimeClassName", "volumes"]),
        (
            NOT_RELEVANT,
            &[
                "automountServiceAccountToken",
                "nodeName",
                "overhead",
                "preemptionPolicy",
                "priority",
                "priorityClassName",
                "schedulerName",
                "schedulingGates",
                "schedulingGroup",
                "serviceAccount",
                "topologySpreadConstraints",
            ],
        ),
    ]);
}

#[test]
fn every_field_of_a_container_is_accounted_for() {
    check::<Container>(&[
        (
            SENT,
            &[
                "args",
                "command",
                "env",
                "envFrom",
                "image",
                "name",
                "ports",
                "resources",
                "securityContext",
                "stdin",
                "stdinOnce",
                "tty",
                "workingDir",
            ],
        ),
        (
            IMPLEMENTED,
            &[
                "imagePullPolicy",
                "lifecycle",
                "livenessProbe",
                "readinessProbe",
                "resizePolicy",
                "restartPolicy",
                "restartPolicyRules",
                "startupProbe",
                "terminationMessagePath",
                "terminationMessagePolicy",
            ],
        ),
        (SENT_OR_REJECTED, &["volumeDevices", "volumeMounts"]),
    ]);
    check::<VolumeMount>(&[
        (SENT, &["mountPath", "mountPropagation", "name", "readOnly", "subPath", "subPathExpr"]),
        (SENT_OR_REJECTED, &["recursiveReadOnly"]),
    ]);
    check::<EnvVarSource>(&[(
        IMPLEMENTED,
        &["configMapKeyRef", "fieldRef", "fileKeyRef", "resourceFieldRef", "secretKeyRef"],
    )]);
}
