//! The private containerd is replaced under running containers, and the kubelet can be observed.

use std::time::Duration;

use kontiki_json::{Value, json};
use kontiki_kubelet::resources::reserved::Reserved;

use crate::{
    harness::{TestNode, pod, pod_ip, ready},
    outcomes::install_script,
    settings::{host, run},
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn containerd_is_replaced_when_it_is_upgraded_or_hangs() {
    let mut node = TestNode::prepare("upgrade");
    let program = node.dir().join("containerd-installed");
    install_script(&program, "exec containerd \"$@\"");
    node.options().containerd_program = program.clone();
    node.options().containerd.check_interval = Duration::from_millis(400);
    node.start_agent().await;
    let probe = json!({ "readinessProbe": { "tcpSocket": { "port": 8080 } } });
    let path = pod(&node, "default", "web", run(&[], json!({}), probe));
    let before = node.api.wait("the pod", |api| ready(api, &path)).await;
    let replaced = async |old: i32| {
        node.eventually("another containerd", async || {
            assert_eq!(node.http(&pod_ip(&before), "/").await, "web v1\n");
            !std::fs::exists(format!("/proc/{old}/exe")).unwrap() && node.running("c").await == 1
        })
        .await;
        node.containerd_pid().await
    };

    // The hang comes first. Just after a replacement, it could count as a slow start, which may take
    // minutes.
    let first = node.containerd_pid().await;
    host("kill", &["-STOP", &first.to_string()]);
    let second = replaced(first).await;

    install_script(&program, "touch $0.tried; exit 1");
    node.eventually("a trial", async || program.with_extension("tried").exists()).await;
    node.prints("meanwhile", run(&["env"], json!({}), json!({})), "v1").await;
    assert_eq!(node.containerd_pid().await, second, "a broken version replaced it");
    install_script(&program, "exec containerd \"$@\" # newer");
    replaced(second).await;

    node.prints("next", run(&["env"], json!({}), json!({})), "v1").await;
    assert_eq!(node.api.get(&path).unwrap()["status"], before["status"]);
    node.delete_pods().await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn endpoints_have_the_names_of_kubernetes() {
    let mut node = TestNode::prepare("observed");
    node.options().kube_reserved = Reserved::parse("cpu=100m,memory=1Gi").unwrap();
    node.start_agent().await;
    let probe = json!({ "readinessProbe": { "tcpSocket": { "port": 8080 } } });
    let volumes = json!({ "volumes": [{ "name": "v", "emptyDir": {} }] });
    let path = pod(&node, "default", "web", run(&[], volumes, probe));
    node.api.wait("the pod", |api| ready(api, &path)).await;

    let config: Value = serde_json::from_str(&node.get("configz").await).unwrap();
    let config = &config["kubeletconfig"];
    assert_eq!(config["kubeReserved"], json!({ "cpu": "100m", "memory": "1Gi" }));
    assert_eq!(config["imageMinimumGCAge"], "2m0s");
    assert_eq!(config["imageMaximumGCAge"], "0s");
    assert_eq!(config["crashLoopBackOff"]["maxContainerRestartPeriod"], "5m0s");
    assert_eq!(config["enableSystemLogQuery"], false);
    assert_eq!(node.code_without_certificate("configz", "bad").await, "401");
    assert!(node.get("healthz?verbose").await.contains("[+]syncloop ok\n"));
    let metrics = node.get("metrics").await + &node.get("metrics/probes").await;
    for series in [
        "kubelet_active_pods{static=\"\"} 1",
        "kubelet_certificate_manager_server_ttl_seconds ",
        "kubelet_cgroup_manager_duration_seconds_count{operation_type=\"create\"} ",
        "kubelet_container_log_filesystem_used_bytes{container=\"c\",namespace=\"default\",pod=\"web\"",
        "kubelet_http_requests_total{long_running=\"false\",method=\"GET\",path=\"configz\",",
        "kubelet_node_name{node=\"observed\"} 1",
        "kubelet_pleg_relist_duration_seconds_count ",
        "kubelet_pod_worker_duration_seconds_count{operation_type=\"create\"} ",
        "kubelet_runtime_operations_errors_total{operation_type=\"run_podsandbox\"} ",
        "kubelet_started_containers_total{container_type=\"container\"} ",
        "kubelet_started_pods_total ",
        "prober_probe_total{container=\"c\",namespace=\"default\",pod=\"web\",",
    ] {
        assert!(metrics.lines().any(|line| line.starts_with(series)), "{series} is missing");
    }
    node.delete_pods().await;
    node.stop().await;
}
