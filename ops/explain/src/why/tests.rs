use super::{facts::Response, *};
use crate::yaml;

/// Explains the first of these objects, which are the whole cluster. Lists ignore selectors. Returns
/// the state, then each cause with its path, details and remedy, in one line.
fn explained(objects: &[&str], forbidden: &[&str]) -> String {
    let complete = |text: &&str| {
        let mut object = yaml(&format!("{{{text}}}"));
        let (kind, name) = super::text(&object["is"])
            .split_once('/')
            .map(|(a, b)| (a.to_owned(), b.to_owned()))
            .unwrap();
        object["apiVersion"] = match kind.as_str() {
            "Deployment" | "DaemonSet" | "ReplicaSet" | "StatefulSet" => "apps/v1",
            "Job" | "CronJob" => "batch/v1",
            "Ingress" | "IngressClass" => "networking.k8s.io/v1",
            _ => "v1",
        }
        .into();
        object["kind"] = kind.into();
        (object["metadata"]["uid"], object["metadata"]["name"]) =
            (name.clone().into(), name.into());
        if let Some(owner) = object["of"].as_str().map(str::to_owned) {
            object["involvedObject"] =
                yaml(&format!("{{uid: {owner}, fieldPath: 'spec.containers{{c}}'}}"));
            object["metadata"]["ownerReferences"] =
                yaml(&format!("[{{uid: {owner}, controller: true}}]"));
        }
        object
    };
    let objects: Vec<Value> = objects.iter().map(complete).collect();
    let mut facts = Facts::new("2026-01-01T00:10:00Z".parse().unwrap());
    for _ in 0..ROUNDS_MAX {
        explain(&facts, &objects[0]);
        for uri in facts.take_wanted() {
            let answer = answer(&objects, forbidden, &uri);
            facts.insert(uri, answer);
        }
    }
    facts.unseen();
    let Explanation { state, causes, .. } = explain(&facts, &objects[0]);
    let causes = causes.into_iter().map(|cause| {
        let lines = cause.path.into_iter().chain([cause.message]).chain(cause.details);
        format!(" | {} => {}", lines.collect::<Vec<_>>().join(": "), cause.remedy)
    });
    let unseen = facts.unseen().into_iter().map(|what| format!(" | not seen {what}"));
    [state].into_iter().chain(causes).chain(unseen).collect()
}

fn answer(objects: &[Value], forbidden: &[&str], uri: &str) -> Response {
    let path = uri.split('?').next().unwrap();
    let resource = |object: &Value| {
        format!("/{}s", text(&object["kind"]).to_lowercase()).replace("sss", "sses")
    };
    if forbidden.iter().any(|resource| path.contains(resource)) {
        return Response::Failed("forbidden".to_owned());
    }
    if uri.contains("?limit") {
        let items: Vec<&Value> =
            objects.iter().filter(|object| path.ends_with(&resource(object))).collect();
        return Response::Found(kontiki_json::json!({"items": items}));
    }
    let is_named =
        |object: &&Value| path.ends_with(&format!("{}/{}", resource(object), meta::name(object)));
    let found = objects.iter().find(is_named).filter(|_| path.starts_with("/api"));
    found.cloned().map_or(Response::NotFound, Response::Found)
}

/// Checks each row's objects against its expected explanation, in which `...` matches any text.
fn check(rows: &[(&[&str], &str)]) {
    for (objects, expected) in rows {
        let found = explained(objects, &[]);
        let rest = expected
            .split("...")
            .try_fold(found.as_str(), |rest, part| Some(rest.split_once(part)?.1));
        let causes = |text: &str| text.matches(" | ").count();
        assert!(rest.is_some() && causes(&found) == causes(expected), "{expected}\nbut:\n{found}");
    }
}

const NODE: &str = "is: Node/a, status: {conditions: [{type: Ready, status: 'True'}]}";
const UNREACHABLE_NODE: &str = "is: Node/a, status: {conditions: [{type: Ready, status: 'True'}]}, \
    spec: {taints: [{key: node.kubernetes.io/unreachable, effect: NoSchedule}]}";
const LOST_NODE: &str = "is: Node/a, status: {conditions: [{type: Ready, status: Unknown}]}";
const LEASE: &str = "is: Lease/a, spec: {renewTime: '2026-01-01T00:07:00Z'}";
const GATED: &str = "spec: {schedulingGates: [{name: g}]}";

/// A pod on the node `a`, with the status of its container `c`.
fn pod(status: &str) -> String {
    format!(
        "is: Pod/web, spec: {{nodeName: a, restartPolicy: Always, containers: [{{name: c, image: 'i:1', \
         resources: {{limits: {{memory: 1Gi}}}}}}]}}, status: {{containerStatuses: [{{name: c, {status}}}]}}"
    )
}

fn event(owner: &str, reason: &str, message: &str) -> String {
    format!("is: Event/e, of: {owner}, type: Warning, reason: {reason}, message: '{message}'")
}

#[test]
fn containers_are_explained_by_their_state_and_events() {
    let waiting =
        |reason: &str| pod(&format!("state: {{waiting: {{reason: {reason}, message: m}}}}"));
    let crashed = |end: &str| {
        pod(&format!(
            "restartCount: 3, state: {{waiting: {{reason: CrashLoopBackOff}}}}, lastState: {{terminated: {{{end}}}}}"
        ))
    };
    let running = pod("started: true, state: {running: {startedAt: '2026-01-01T00:05:00Z'}}");
    let liveness = event("web", "Unhealthy", "Liveness probe failed: 500");
    let killing = event("web", "Killing", "Container c failed liveness probe, will be restarted");
    check(&[
        (
            &[
                &waiting("ImagePullBackOff"),
                NODE,
                &event("web", "Failed", "Failed to pull image: 404"),
            ],
            "is not ready on node a | the image i:1 of container c cannot be pulled: Failed to pull image: 404 => ...imagePullSecrets",
        ),
        (&[&waiting("CreateContainerConfigError"), NODE], " | container c cannot be configured: m"),
        (
            &[&waiting("ContainerCreating"), NODE, &event("web", "FailedMount", "no secret")],
            " | FailedMount: no secret",
        ),
        (&[&waiting("ContainerCreating"), NODE], " | the kubelet has not started"),
        (&[&waiting("ContainerCreating")], " | its node a does not exist"),
        (
            &[&crashed("exitCode: 2"), NODE],
            " | container c exits with code 2...3 restarts => ...logs pod/web -c c --previous",
        ),
        (&[&crashed("exitCode: 0"), NODE], " | container c exits with code 0...Job"),
        (&[&crashed("exitCode: 137, reason: OOMKilled"), NODE], " | ...its memory limit of 1Gi"),
        (
            &[&crashed("exitCode: 137"), NODE, &liveness, &killing],
            " | ...its probe fails: Liveness probe failed: 500",
        ),
        (
            &[&running, NODE, &liveness, &event("web", "Unhealthy", "Readiness probe failed: 503")],
            " | container c has run for 5m, and does not pass its readiness probe: Readiness probe failed: 503",
        ),
        (
            &[&running, LOST_NODE, LEASE],
            " | node/a: node a has stopped reporting within the last 3m",
        ),
        (
            &[&running, UNREACHABLE_NODE],
            " | node/a: node a answers neither the servers nor most nodes, or has rebooted",
        ),
        (
            &[
                "is: Pod/web, spec: {nodeName: a, readinessGates: [{conditionType: lb}]}, status: {containerStatuses: [{ready: true}]}",
                NODE,
            ],
            " | its readiness gates lb are not True",
        ),
        (
            &["is: Pod/web, status: {phase: Failed, reason: Evicted, message: low}"],
            "has failed | Evicted: low",
        ),
    ]);
}

#[test]
fn pods_without_a_node_are_explained_by_their_claims_and_the_scheduler() {
    let user = "is: Pod/web, spec: {volumes: [{persistentVolumeClaim: {claimName: data}}]}, status: {conditions: \
                [{type: PodScheduled, message: '0/1 nodes are available: 1 Insufficient cpu. preemption: no'}]}";
    let claim =
        "is: PersistentVolumeClaim/data, spec: {storageClassName: fast}, status: {phase: Pending}";
    let late = "is: StorageClass/fast, volumeBindingMode: WaitForFirstConsumer";
    let full = "0/1 nodes are available: 1 Insufficient cpu => lower the pod's requests";
    check(&[
        (&[&format!("is: Pod/web, {GATED}")], "has had no node... | it has the scheduling gates g"),
        (&["is: Pod/web, spec: {schedulerName: own}"], " | its scheduler own has not bound it"),
        (
            &["is: Pod/web, status: {nominatedNodeName: a}"],
            " | it waits for the pods that it has preempted",
        ),
        (
            &[
                "is: Pod/web, status: {conditions: [{type: PodScheduled, message: missing required label}]}",
            ],
            " | missing required label => give nodes the label",
        ),
        (&[user], " | the PersistentVolumeClaim data does not exist"),
        (
            &[user, claim, "is: StorageClass/local"],
            " | persistentvolumeclaim/data: the StorageClass fast does not exist: there are: local",
        ),
        (&[user, claim, late], &format!(" | {full}")),
        (&[claim, user, late], &format!("is not bound | pod/web: {full}")),
        (&[claim, late], " | its StorageClass binds a claim when a pod uses it"),
        (
            &[
                claim,
                "is: StorageClass/fast, provisioner: csi",
                &event("data", "ProvisioningFailed", "full"),
            ],
            " | the provisioner csi has not made a volume for it: ProvisioningFailed: full",
        ),
        (
            &["is: PersistentVolumeClaim/data, spec: {volumeName: v}"],
            " | the PersistentVolume v that it names does not exist",
        ),
    ]);
    // A claim that the user is forbidden to read is reported as not seen, rather than as missing.
    let found = explained(&[user], &["persistentvolumeclaims"]);
    assert!(
        found.contains(full) && found.ends_with("| not seen persistentvolumeclaims: forbidden"),
        "{found}"
    );
}

#[test]
fn a_pod_on_an_unreachable_node_does_not_count_as_ready() {
    let complete = "metadata: {generation: 1}, spec: {replicas: 1}, status: {observedGeneration: 1, \
        replicas: 1, updatedReplicas: 1, readyReplicas: 1, availableReplicas: 1}";
    let deployment = format!("is: Deployment/d, {complete}");
    let set = format!("is: ReplicaSet/r, of: d, {complete}");
    let pod = "is: Pod/p, of: r, spec: {nodeName: a}, \
        status: {conditions: [{type: Ready, status: 'True'}]}";
    check(&[
        (&[&deployment, &set, pod, NODE], "is rolled out"),
        (
            &[&deployment, &set, pod, UNREACHABLE_NODE],
            "has 0 of 1 replicas available... | replicaset/r: pod/p: node/a: node a answers neither",
        ),
        (&[&set, pod, UNREACHABLE_NODE], "has 0 of 1 pods ready | pod/p: node/a"),
        (&[pod, UNREACHABLE_NODE], "is on the lost node a | node/a"),
    ]);
}

#[test]
fn a_replaced_pod_says_what_it_is_kept_for() {
    let cause = kontiki_replacement::ReplacementCause {
        reason: kontiki_replacement::ReplacementReason::Unreachable,
        node: "a".to_owned(),
        since: Timestamp::UNIX_EPOCH,
    };
    let annotation = format!("{}: '{cause}'", kontiki_replacement::ReplacementCause::ANNOTATION);
    for (volume, expected) in
        [("emptyDir", "for the data in its emptyDir"), ("secret", "until its replacement")]
    {
        let pod = format!(
            "is: Pod/p, metadata: {{annotations: {{{annotation}}}}}, \
             spec: {{nodeName: a, volumes: [{{name: v, {volume}: {{}}}}]}}"
        );
        check(&[(
            &[&pod, UNREACHABLE_NODE],
            &format!("is on the lost node a | node/a... | it is kept {expected}"),
        )]);
    }
}

#[test]
fn workloads_are_explained_by_what_they_own() {
    let status = |fields: &str| {
        format!("metadata: {{generation: 1}}, status: {{observedGeneration: 1, {fields}}}")
    };
    let deployment = format!(
        "is: Deployment/d, spec: {{replicas: 2}}, {}",
        status("replicas: 3, updatedReplicas: 1")
    );
    let set = "is: ReplicaSet/r, of: d, spec: {replicas: 2}";
    let refused = format!(
        "{set}, status: {{conditions: [{{type: ReplicaFailure, message: exceeded quota}}]}}"
    );
    let [one, two, other] = [("p", "r"), ("q", "r"), ("x", "other")]
        .map(|(name, of)| format!("is: Pod/{name}, of: {of}, {GATED}"));
    let partitioned = "spec: {replicas: 2, updateStrategy: {rollingUpdate: {partition: 1}}}";
    let failed = "is: Job/r, of: c, status: {conditions: [{type: Failed, status: 'True', reason: BackoffLimitExceeded}]}";
    check(&[
        (
            &[&deployment, set, &one, &two, &other],
            "has 0 of 2 replicas available and 1 updated | replicaset/r: pod/p and 1 more: it has the scheduling gates...rollout undo deployment/d",
        ),
        (
            &[&deployment, &refused],
            " | replicaset/r: pods cannot be created: exceeded quota => raise the ResourceQuota",
        ),
        (
            &["is: Deployment/d, spec: {replicas: 1, paused: true}"],
            " | it is paused => kontiki rollout resume",
        ),
        (
            &["is: Deployment/d, metadata: {generation: 2}, spec: {replicas: 1}"],
            " | its controller has not seen",
        ),
        (&[&format!("is: Deployment/d, {}", status(""))], "is rolled out"),
        (
            &[&format!(
                "is: StatefulSet/s, {partitioned}, {}",
                status("replicas: 2, readyReplicas: 2, updatedReplicas: 1")
            )],
            "has 2 of 2 pods ready and 1 updated | pods below its partition 1",
        ),
        (&[&format!("is: DaemonSet/s, {}", status(""))], " | no node matches"),
        (
            &[
                &format!("is: DaemonSet/s, {}", status("desiredNumberScheduled: 1")),
                &event("s", "FailedCreate", "violates PodSecurity"),
            ],
            " | pods cannot be created: violates PodSecurity => change the template's securityContext",
        ),
        (&["is: CronJob/c", failed], "has not run yet | job/r: BackoffLimitExceeded"),
        (&["is: Job/j, spec: {suspend: true}"], " | it is suspended"),
    ]);
}

#[test]
fn services_nodes_deletions_and_other_kinds_are_explained() {
    let service = "is: Service/s, spec: {selector: {app: web}, ports: [{targetPort: http}]}";
    let ready = "is: Pod/web, status: {conditions: [{type: Ready, status: 'True'}]}";
    let deleted =
        |more: &str| format!("metadata: {{deletionTimestamp: '2026-01-01T00:08:00Z', {more}}}");
    let user = "is: Pod/web, spec: {volumes: [{persistentVolumeClaim: {claimName: data}}]}";
    check(&[
        (
            &[service],
            "has no ready endpoints | no running pod in its namespace has the labels app=web",
        ),
        (&[service, ready], " | none of its pods has a port named http"),
        (
            &["is: Service/s, spec: {type: LoadBalancer}"],
            " | it has no selector... | its load balancer has no address",
        ),
        (
            &["is: Service/s, spec: {type: LoadBalancer}, metadata: {annotations: \
               {service.beta.kubernetes.io/load-balancer-source-ranges: office}}"],
            r#" | it has no selector... | its load balancer has no address... | its load balancer admits nobody, because "office" is no"#,
        ),
        (
            &[
                "is: Service/s",
                "is: EndpointSlice/e, addressType: IPv4, endpoints: [{}, {conditions: {ready: false}}]",
            ],
            "has 1 ready endpoint",
        ),
        (&[NODE], "is ready"),
        (
            &[&format!("{NODE}, spec: {{unschedulable: true}}")],
            "is ready, but not for all pods | it is cordoned",
        ),
        (
            &[
                "is: Node/a, status: {conditions: [{type: Ready, status: 'False', message: no runtime}]}",
            ],
            "is not ready | ...reports no runtime",
        ),
        (
            &[
                r#"is: Node/a, metadata: {annotations: {kontiki.dev/certificates: '{"expires":1}'}}"#,
            ],
            "is not ready | the certificate of node a has expired... | ...never sent a heartbeat",
        ),
        (
            &[&format!("is: Pod/web, spec: {{nodeName: a}}, {}", deleted("")), LOST_NODE, LEASE],
            "is being deleted | node/a: ...stopped reporting",
        ),
        (
            &[&format!("is: Pod/web, spec: {{nodeName: a}}, {}", deleted("")), NODE],
            " | its grace period ended 2m ago",
        ),
        (
            &[
                &format!(
                    "is: PersistentVolumeClaim/data, {}",
                    deleted("finalizers: [kubernetes.io/pvc-protection]")
                ),
                user,
            ],
            " | pods still use it: pod/web",
        ),
        (
            &[
                "is: Certificate/c, status: {conditions: [{type: Ready, status: 'False', message: m}, {type: Degraded, status: 'False'}]}",
            ],
            "reports problems | its condition Ready is False: m",
        ),
    ]);
}

#[test]
fn ingresses_are_explained_by_their_class_their_services_and_the_causes_that_nodes_report() {
    let spec =
        "is: Ingress/shop, spec: {ingressClassName: c, defaultBackend: {service: {name: web}}}";
    let served = format!("{spec}, status: {{loadBalancer: {{ingress: [{{ip: 192.0.2.1}}]}}}}");
    let class = "is: IngressClass/c";
    let service = "is: Service/web, spec: {type: ExternalName}";
    let refused = event("shop", "ConnectionRefused", "status 502");
    check(&[
        (&[&served, class, service], "has an address"),
        (&[spec, class, service], "has problems | it has no address"),
        (&[&served], " | its class c does not exist... | its Service web does not exist"),
        (&[&served, class, "is: Service/web"], " | service/web: it has no selector"),
        (&[&served, class, service, &refused], " | it has Warning...ConnectionRefused: status 502"),
    ]);
}

#[test]
fn restrictions_for_other_controllers_are_named_without_an_event() {
    let plugin = "annotations: {konghq.com/plugins: key-auth}";
    let spec = "spec: {ingressClassName: c, defaultBackend: {service: {name: web}}}";
    let class = "is: IngressClass/c, spec: {controller: kontiki.dev/ingress}";
    for (of_ingress, of_service) in [(plugin, ""), ("", plugin)] {
        let ingress = format!("is: Ingress/shop, metadata: {{{of_ingress}}}, {spec}");
        let service = format!("is: Service/web, metadata: {{{of_service}}}");
        let text = explained(&[&ingress, class, &service], &[]);
        assert!(text.contains("konghq.com/plugins may restrict access"), "{text}");
        assert!(text.contains("kontiki.dev/accept-unenforced"), "{text}");
    }
}

#[test]
fn events_of_an_ingress_count_only_while_their_cause_may_last() {
    let ingress = "is: Ingress/shop, spec: {ingressClassName: c, tls: [{secretName: tls}], \
        defaultBackend: {service: {name: web, port: {number: 80}}}}";
    let class = "is: IngressClass/c, spec: {controller: kontiki.dev/ingress}";
    let issued = r#"is: Event/i, of: shop, reason: CertificateIssued, message: 'Secret "tls" has'"#;
    let service = "is: Service/web, spec: {ports: [{port: 80}]}";
    let other_port = "is: Service/web, spec: {ports: [{port: 81}]}";
    for (reason, message, remedy) in [
        ("ClassNotFound", r#"IngressClass "c" not found"#, class),
        ("BackendNotFound", r#"Service "web" has no port 80"#, service),
        ("SecretNotFound", r#"Secret "tls" not found"#, "is: Secret/tls"),
        ("OrderFailed", r#"no new certificate for Secret "tls""#, issued),
        ("HostConflict", "the older Ingress a/gone gets the requests", class),
        ("InvalidAnnotation", "annotation kontiki.dev/hsts", class),
    ] {
        let warning = event("shop", reason, message);
        assert!(explained(&[ingress, other_port, &warning], &[]).contains(reason), "{reason}");
        assert!(!explained(&[ingress, remedy, &warning], &[]).contains(reason), "{reason}");
    }
}

#[test]
fn volume_without_copies_on_record_is_named_for_its_claim_and_its_pod() {
    let pod =
        "is: Pod/web, spec: {nodeName: a, volumes: [{persistentVolumeClaim: {claimName: data}}]}";
    let claim = "is: PersistentVolumeClaim/data, spec: {volumeName: v}, status: {phase: Bound}";
    let volume =
        |mark: &str| format!("is: PersistentVolume/v, metadata: {{annotations: {{{mark}}}}}");
    let unconverted = volume("kontiki.dev/replicate: clone");
    let damaged = volume("pv.kubernetes.io/provisioned-by: kontiki.dev/replicated");
    assert_eq!(explained(&[claim], &["persistentvolumes"]), "is bound to the volume v");
    check(&[
        (&[claim, &volume("")], "is bound to the volume v"),
        (&[claim, &unconverted], " | it waits for a second copy"),
        (
            &[pod, claim, &unconverted, NODE],
            " | persistentvolumeclaim/data: it waits for a second copy",
        ),
        (&[claim, &damaged], " | the record of its copies is damaged"),
    ]);
}

#[test]
fn states_of_replicated_volumes_have_their_own_remedies() {
    for (reason, remedy) in [
        ("a pod uses on the other node", "uses its claim, or end that pod"),
        ("is not current", "`kontiki why` on the claim names it"),
    ] {
        let message = format!(
            "1 node(s) had a copy of a volume that {reason}, 1 did not match a PersistentVolume"
        );
        let pod = format!(
            "is: Pod/web, status: {{conditions: [{{type: PodScheduled, message: '{message}'}}]}}"
        );
        let found = explained(&[&pod], &[]);
        assert!(found.ends_with(remedy), "{found}");
    }
    let killed = "is: Pod/web, status: {phase: Failed, reason: Evicted, \
                  message: This node has lost the replicated volume v.}";
    let deleted = "is: PersistentVolume/v, metadata: \
                   {deletionTimestamp: '2026-01-01T00:00:00Z', finalizers: [copy.kontiki.dev/a]}";
    check(&[
        (&[killed], " | Evicted... => let a new pod start"),
        (&[deleted], " | node a has not given up its copy yet => check that a is ready"),
    ]);
}
