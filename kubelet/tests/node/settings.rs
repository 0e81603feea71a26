//! Settings of users, volumes and names are applied by a real runtime, or rejected.

use kontiki_api::quantity::Quantity;
use kontiki_json::{Value, json};
use kontiki_kubelet::resources::reserved::Reserved;

use crate::harness::{TestNode, phase, pod};

const IMAGE: &str = "kontiki.dev/demo-web:v1";

/// A pod that runs one command and is not restarted; `more` goes to the pod, `own` to the
/// container.
pub(crate) fn run(command: &[&str], more: Value, own: Value) -> Value {
    let words: Vec<&str> =
        std::iter::once("/bin/demo-web").chain(command.iter().copied()).collect();
    let mut container = json!({ "name": "c", "image": IMAGE, "command": words });
    let mut spec = json!({ "restartPolicy": "Never", "terminationGracePeriodSeconds": 0 });
    for (target, fields) in [(&mut container, own), (&mut spec, more)] {
        let Value::Object(fields) = fields else { panic!("fields are an object") };
        target.as_object_mut().unwrap().extend(fields);
    }
    spec["containers"] = json!([container]);
    spec
}

pub(crate) fn messages(node: &TestNode, pod: &str) -> String {
    let events = node.api.list("events");
    let own = events.iter().filter(|event| event["involvedObject"]["name"] == pod);
    own.filter_map(|event| event["message"].as_str()).collect::<Vec<_>>().join("\n")
}

pub(crate) async fn delete_all(node: &TestNode, paths: &[String]) {
    for path in paths {
        node.api.delete_gracefully(path, 0);
    }
    for path in paths {
        node.api.wait("the pod to be gone", |api| api.get(path).is_none().then_some(())).await;
    }
    node.assert_nothing_left().await;
}

/// A pod, its phase, and its output.
type Case = (&'static str, Value, &'static str, &'static str);

fn volumes() -> Value {
    json!([
        { "name": "work", "emptyDir": {} },
        { "name": "texts", "configMap": { "name": "texts" } },
    ])
}

fn mount(name: &str, path: &str, part: &str) -> Value {
    json!({ "name": name, "mountPath": path, "subPath": part })
}

/// Users, names, privileges.
fn identities() -> Vec<Case> {
    vec![
        (
            "writes",
            run(
                &["touch", "/tmp/dir/file"],
                json!({
                    "volumes": volumes(),
                    "securityContext": { "runAsUser": 1001, "runAsNonRoot": true },
                }),
                json!({ "volumeMounts": [mount("work", "/tmp/dir", "of/charts")] }),
            ),
            "Succeeded",
            "",
        ),
        (
            "group",
            run(
                &["cat", "/proc/self/status"],
                json!({ "securityContext": { "runAsGroup": 3000 } }),
                json!({}),
            ),
            "Succeeded",
            "\nGid:\t3000\t",
        ),
        (
            "named",
            run(
                &["cat", "/proc/sys/kernel/hostname"],
                json!({ "subdomain": "sub", "setHostnameAsFQDN": true }),
                json!({}),
            ),
            "Succeeded",
            "named.sub.default.svc.cluster.local\n",
        ),
        (
            "prepared",
            run(
                &["exit", "0"],
                json!({ "initContainers": [{
                    "name": "init", "image": IMAGE, "command": ["/bin/demo-web", "exit", "0"],
                    "securityContext": { "privileged": true },
                }] }),
                json!({}),
            ),
            "Succeeded",
            "",
        ),
    ]
}

/// Volumes with ConfigMaps, Secrets and pod fields.
fn texts() -> Vec<Case> {
    let in_texts = json!([mount("texts", "/texts", ""), mount("work", "/texts/more", "")]);
    vec![
        (
            "closed",
            run(
                &["touch", "/texts/new"],
                json!({ "volumes": volumes() }),
                json!({ "volumeMounts": in_texts }),
            ),
            "Failed",
            "Read-only file system",
        ),
        (
            "nested",
            run(
                &["touch", "/texts/more/new"],
                json!({ "volumes": volumes() }),
                json!({ "volumeMounts": in_texts }),
            ),
            "Succeeded",
            "",
        ),
        (
            "variable",
            run(
                &["env"],
                json!({ "volumes": volumes() }),
                json!({ "env": [{ "name": "FOUND", "valueFrom": {
                    "fileKeyRef": { "volumeName": "texts", "path": "env", "key": "WORD" },
                } }] }),
            ),
            "Succeeded",
            "FOUND=from a file\n",
        ),
    ]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pod_settings_are_applied() {
    let node = TestNode::start("gets").await;
    let map = json!({ "metadata": { "name": "texts" }, "data": { "env": "WORD='from a file'\n" } });
    node.api.put("/api/v1/namespaces/default/configmaps", map);
    let cases = [identities(), texts()].concat();
    let mut paths = Vec::new();
    for (name, spec, ..) in &cases {
        paths.push(pod(&node, "default", name, spec.clone()));
    }
    for (path, (name, _, wanted, output)) in paths.iter().zip(&cases) {
        let ended = |api: &kontiki_fake_api::FakeApi| {
            let phase = phase(&api.get(path)?).to_owned();
            matches!(phase.as_str(), "Succeeded" | "Failed").then_some(phase)
        };
        let phase = node.api.wait(name, ended).await;
        let log = node.logs(&format!("default/{name}/c")).await;
        assert_eq!(phase, *wanted, "{name}: {log} {}", messages(&node, name));
        assert!(log.contains(output), "{name}: {log}");
    }
    delete_all(&node, &paths).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unsupported_settings_are_rejected() {
    let node = TestNode::start("refuses").await;
    let start =
        |name: &str, more: Value| pod(&node, "default", name, run(&["exit", "0"], more, json!({})));
    let sysctl = json!([{ "name": "kernel.msgmax", "value": "65536" }]);
    let forbidden = start("forbidden", json!({ "securityContext": { "sysctls": sysctl } }));
    let users = start("users", json!({ "hostUsers": false }));
    let class = start("class", json!({ "runtimeClassName": "sandboxed" }));

    let refused = node
        .api
        .wait("the refusal", |api| api.get(&forbidden).filter(|pod| phase(pod) == "Failed"))
        .await;
    assert_eq!(refused["status"]["reason"], "SysctlForbidden");
    assert_eq!(
        refused["status"]["message"],
        "Pod was rejected: forbidden sysctl: \"kernel.msgmax\" not allowlisted"
    );
    for (name, words) in [
        (
            "users",
            "Failed to create pod sandbox: can't set `spec.hostUsers: false`, runtime does not support user namespaces",
        ),
        ("class", "Failed to create pod sandbox: runtimeclass.node.k8s.io \"sandboxed\" not found"),
    ] {
        node.eventually(words, async || messages(&node, name).contains(words)).await;
    }
    assert_eq!(node.sandboxes().await, 0, "a rejected pod got a sandbox");

    // Once the RuntimeClass exists, its handler is used.
    let handler = |name: &str| json!({ "metadata": { "name": "sandboxed" }, "handler": name });
    let classes = "/apis/node.k8s.io/v1/runtimeclasses";
    node.api.put(classes, handler("runsc"));
    let words = "no runtime for \"runsc\" is configured";
    node.eventually(words, async || messages(&node, "class").contains(words)).await;
    node.api.put(classes, handler("runc"));
    node.api
        .wait("the pod of a class", |api| api.get(&class).filter(|pod| phase(pod) == "Succeeded"))
        .await;
    delete_all(&node, &[forbidden, users, class]).await;
    node.stop().await;
}

pub(crate) fn host(program: &str, arguments: &[&str]) {
    let status = std::process::Command::new(program).args(arguments).status().unwrap();
    assert!(status.success(), "{program} {arguments:?}");
}

fn is_mounted(path: &str) -> bool {
    let table = std::fs::read_to_string("/proc/self/mountinfo").unwrap();
    table.lines().any(|line| line.split(' ').nth(4) == Some(path))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn host_mounts_survive_pod_removal() {
    let node = TestNode::start("mounts").await;
    let shared = node.dir().join("shared");
    std::fs::create_dir_all(&shared).unwrap();
    let path = |below: &str| shared.join(below).display().to_string();
    let (root, early, late) =
        (shared.display().to_string(), path("of/web/early"), path("of/web/late"));
    for directory in [&early, &late] {
        std::fs::create_dir_all(directory).unwrap();
    }
    host("mount", &["--bind", &root, &root]);
    host("mount", &["--make-shared", &root]);
    host("mount", &["-t", "tmpfs", "tmpfs", &early]);
    let sees = |propagation: &str| {
        run(
            &["touch", "/shared/seen"],
            json!({ "volumes": [{ "name": "shared", "hostPath": { "path": shared } }] }),
            json!({
                "securityContext": { "privileged": true },
                "volumeMounts": [{
                    "name": "shared", "mountPath": "/shared", "subPath": "of/web",
                    "mountPropagation": propagation,
                }],
            }),
        )
    };
    let modes = [("none", "None"), ("down", "HostToContainer"), ("both", "Bidirectional")];
    let paths: Vec<String> =
        modes.iter().map(|(name, mode)| pod(&node, "default", name, sees(mode))).collect();
    for (path, (name, _)) in paths.iter().zip(modes) {
        let ended = node.api.wait(name, |api| {
            api.get(path).filter(|pod| matches!(phase(pod), "Succeeded" | "Failed"))
        });
        assert_eq!(phase(&ended.await), "Succeeded", "{name}: {}", messages(&node, name));
    }
    // Mounts that are added while the pods run propagate to them, and stay.
    host("mount", &["-t", "tmpfs", "tmpfs", &late]);
    delete_all(&node, &paths).await;
    for mount in [&early, &late] {
        assert!(is_mounted(mount), "the end of a pod unmounted {mount}");
    }
    assert!(shared.join("of/web/seen").exists());
    host("umount", &["--recursive", &root]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reserved_resources_are_not_for_pods() {
    let mut node = TestNode::prepare("reserved");
    let options = node.options();
    options.system_reserved = Reserved::parse("cpu=500m,memory=1Gi").unwrap();
    options.kube_reserved = Reserved::parse("memory=1Gi,pid=1000").unwrap();
    options.pod_pids_limit = Some(200);
    let name = options.node_name.clone();
    node.start_agent().await;
    let path = pod(&node, "default", "web", run(&["sleep", "900"], json!({}), json!({})));
    let running =
        node.api.wait("the pod to run", |api| api.get(&path).filter(|pod| phase(pod) == "Running"));
    let uid = running.await["metadata"]["uid"].as_str().unwrap().to_owned();

    let status = node.api.get(&format!("/api/v1/nodes/{name}")).unwrap()["status"].clone();
    let amount = |list: &str, name: &str| {
        Quantity::parse(status[list][name].as_str().unwrap()).unwrap().millis() / 1000
    };
    let limit = amount("capacity", "memory") - (2 << 30);
    assert_eq!(amount("allocatable", "memory"), limit);
    assert!(status["allocatable"]["cpu"].as_str().unwrap().ends_with("500m"));
    let file = |hierarchy: &str, file: &str| {
        let path = format!("/sys/fs/cgroup/{hierarchy}{}/{file}", node.cgroup_root());
        std::fs::read_to_string(path).unwrap().trim().to_owned()
    };
    assert_eq!(file("memory", "memory.limit_in_bytes"), limit.to_string());
    assert_eq!(file("pids", &format!("besteffort/pod{uid}/pids.max")), "200");

    delete_all(&node, &[path]).await;
    node.stop().await;
}
