//! Steps of a pod's start and removal whose order matters on a slow or failing machine.

use std::{fs, mem::MaybeUninit, path::PathBuf};

use kontiki_json::{Value, json};
use kontiki_kubelet::runtime::programs;
use rustix::fs::inotify::{self, CreateFlags, WatchFlags};

use crate::{
    harness::{TestNode, phase, pod, ready},
    outcomes::install_script,
    settings::run,
};

/// Starts a node whose runc runs `delay` before it creates a container or a sandbox. Returns the
/// script's path, which is `$0` in `delay`.
async fn start_with_slow_runc(node: &mut TestNode, delay: &str) -> PathBuf {
    let program = node.dir().join("slow-runc");
    let runc = programs::find("runc").unwrap();
    let script = format!(r#"case " $* " in *" create "*) {delay};; esac; exec {runc:?} "$@""#);
    install_script(&program, &script);
    node.options().containerd.handlers.insert("slow".to_owned(), program.clone());
    node.options().containerd.default_handler = "slow".to_owned();
    node.start_agent().await;
    program
}

/// Adds a container that cannot be created before [`let_late_ones_start`].
fn add_late_container(spec: &mut Value, name: &str) {
    let mut late = spec["containers"][0].clone();
    late["name"] = json!(name);
    late["envFrom"] = json!([{ "configMapRef": { "name": "late" } }]);
    spec["containers"].as_array_mut().unwrap().push(late);
}

fn let_late_ones_start(node: &TestNode) {
    let map = json!({ "metadata": { "name": "late", "namespace": "default" } });
    node.api.put("/api/v1/namespaces/default/configmaps", map);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_container_starts_while_runc_is_slow_with_its_sibling() {
    let mut node = TestNode::prepare("siblings");
    // The second creation is that of the first container, after the sandbox's. It outlasts the two
    // seconds for which containerd waits for the state of a sandbox.
    let delay = "if ! mkdir $0.sandbox 2>/dev/null && mkdir $0.slow 2>/dev/null; then sleep 4; fi";
    let program = start_with_slow_runc(&mut node, delay).await;
    let mut spec = run(&["env"], json!({}), json!({}));
    add_late_container(&mut spec, "late");
    pod(&node, "default", "pair", spec);

    node.eventually("the slow creation", async || program.with_extension("slow").exists()).await;
    let_late_ones_start(&node);

    let ended = node.ended("pair").await;
    assert_eq!(phase(&ended), "Succeeded", "{}", ended["status"]["containerStatuses"]);
    node.delete_pods().await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_container_that_waits_for_its_turn_is_not_started_for_a_deleted_pod() {
    let mut node = TestNode::prepare("turns");
    let delay = "while [ -e $0.hold ]; do touch $0.held; sleep 0.1; done; echo >> $0.created";
    let program = start_with_slow_runc(&mut node, delay).await;
    let [hold, held, created] = ["hold", "held", "created"].map(|end| program.with_extension(end));
    let mut spec = run(&[], json!({}), json!({}));
    add_late_container(&mut spec, "one");
    add_late_container(&mut spec, "other");
    let path = pod(&node, "default", "three", spec);
    node.expect_event("Started").await;
    fs::write(&hold, "").unwrap();
    let_late_ones_start(&node);
    node.eventually("runc to hold a late container", async || held.exists()).await;

    node.api.delete_gracefully(&path, 1);
    // The stop of the running container shows that the kubelet has seen the deletion.
    node.expect_event("Killing").await;
    fs::remove_file(hold).unwrap();
    node.expect_nothing_left().await;

    let creations = fs::read_to_string(created).unwrap().lines().count();
    assert_eq!(creations, 3, "the sandbox, the first container, and the one that runc held");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_folder_of_a_pod_outlasts_its_logs() {
    let mut node = TestNode::start("last").await;
    for is_orphan in [false, true] {
        let name = if is_orphan { "orphan" } else { "deleted" };
        let path = pod(&node, "default", name, run(&[], json!({}), json!({})));
        node.api.wait("the pod", |api| ready(api, &path)).await;
        node.eventually("the link to its log", async || !node.log_links().is_empty()).await;
        let watch = inotify::init(CreateFlags::NONBLOCK | CreateFlags::CLOEXEC).unwrap();
        let add = |folder| inotify::add_watch(&watch, node.dir().join(folder), WatchFlags::DELETE);
        let expected = ["log/pods", "log/containers", "pods"].map(|folder| add(folder).unwrap());

        if is_orphan {
            node.stop_agent().await;
            node.api.remove(&path);
            node.start_agent().await;
        } else {
            node.api.delete_gracefully(&path, 0);
        }
        node.expect_nothing_left().await;

        let mut buffer = [MaybeUninit::uninit(); 4096];
        let mut events = inotify::Reader::new(&watch, &mut buffer);
        let order = Vec::from_iter(std::iter::from_fn(|| Some(events.next().ok()?.wd())));
        assert_eq!(order, expected, "{name}");
        assert_eq!(fs::read_dir(node.dir().join("log/pods")).unwrap().count(), 0, "{name}");
    }
    node.stop().await;
}
