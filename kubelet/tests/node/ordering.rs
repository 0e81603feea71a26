//! Steps of a pod's start and removal whose order matters on a slow or failing machine.

use std::{fs, mem::MaybeUninit};

use kontiki_json::json;
use kontiki_kubelet::runtime::programs;
use rustix::fs::inotify::{self, CreateFlags, WatchFlags};

use crate::{
    harness::{TestNode, phase, pod, ready},
    outcomes::install_script,
    settings::run,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_container_starts_while_runc_is_slow_with_its_sibling() {
    let mut node = TestNode::prepare("siblings");
    let program = node.dir().join("slow-runc");
    let runc = programs::find("runc").unwrap();
    // The second creation is that of the first container, after the sandbox's. It outlasts the two
    // seconds for which containerd waits for the state of a sandbox.
    let script = format!(
        r#"case " $* " in *" create "*)
            if ! mkdir $0.sandbox 2>/dev/null && mkdir $0.slow 2>/dev/null; then sleep 4; fi
        esac
        exec {runc:?} "$@""#
    );
    install_script(&program, &script);
    node.options().containerd.handlers.insert("slow".to_owned(), program.clone());
    node.options().containerd.default_handler = "slow".to_owned();
    node.start_agent().await;
    let mut spec = run(&["env"], json!({}), json!({}));
    let mut late = spec["containers"][0].clone();
    late["name"] = json!("late");
    late["envFrom"] = json!([{ "configMapRef": { "name": "late" } }]);
    spec["containers"].as_array_mut().unwrap().push(late);
    pod(&node, "default", "pair", spec);

    node.eventually("the slow creation", async || program.with_extension("slow").exists()).await;
    let map = json!({ "metadata": { "name": "late", "namespace": "default" } });
    node.api.put("/api/v1/namespaces/default/configmaps", map);

    let ended = node.ended("pair").await;
    assert_eq!(phase(&ended), "Succeeded", "{}", ended["status"]["containerStatuses"]);
    node.delete_pods().await;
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
