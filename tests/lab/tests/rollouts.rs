//! Tests which pods have their stop signal delayed for endpoint withdrawal, with real proxies and
//! an app that exits at once.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use kontiki_json::Value;
use kontiki_lab::{
    Signal,
    cluster::Cluster,
    prober::{self, Options, Prober},
};

const STEP_MAX: Duration = Duration::from_secs(60);

const SERVICE: &str = "
apiVersion: v1
kind: Service
metadata: {name: web, namespace: default}
spec: {type: NodePort, selector: {app: web}, ports: [{port: 8080, nodePort: 30080}]}
";

const POD: &str = "
apiVersion: v1
kind: Pod
metadata: {name: $NAME, namespace: default, labels: {app: $APP}}
spec:
  nodeName: s1
  containers: [{name: web, image: kontiki.dev/demo-web:v1, env: [{name: DRAIN_SECONDS, value: '0'}]}]
";

/// Its container needs 11 s to stop, and then its sidecar 3 s. Its finalizer keeps the exit code readable.
const SLOW_POD: &str = "
apiVersion: v1
kind: Pod
metadata: {name: slow, namespace: default, labels: {app: web}, finalizers: [example.com/keep]}
spec:
  nodeName: s1
  terminationGracePeriodSeconds: 20
  initContainers:
  - name: side
    image: kontiki.dev/demo-web:v1
    restartPolicy: Always
    env: [{name: DRAIN_SECONDS, value: '3'}, {name: PORT, value: '8081'}]
  containers: [{name: web, image: kontiki.dev/demo-web:v1, env: [{name: DRAIN_SECONDS, value: '11'}]}]
";

/// Returns the number of endpoint withdrawals for each result, from the kubelet's metrics.
fn waits(cluster: &Cluster) -> Result<Vec<String>> {
    let metrics = cluster.kontiki(&["get", "--raw", "/api/v1/nodes/s1/proxy/metrics"])?;
    let name = "kubelet_endpoint_withdrawal_duration_seconds_count{result=";
    let counts = metrics.lines().filter_map(|line| line.strip_prefix(name));
    Ok(counts.map(|count| count.replace(['"', '}'], "")).collect())
}

#[test]
fn a_deleted_pod_serves_until_no_node_sends_it_requests() -> Result<()> {
    let cluster = Cluster::builder().agents_on(&["s1"]).workers(1).start()?;
    cluster.apply(SERVICE)?;
    for (name, app) in [("alone", "other"), ("forced", "web"), ("first", "web"), ("last", "web")] {
        let pod = POD.replace("$NAME", name).replace("$APP", app);
        cluster.eventually_blocking("the pod is created", STEP_MAX, || cluster.apply(&pod))?;
    }
    let lan = cluster.lab().lan().network()?;
    let target = (cluster.lab().host("w1")?.address(), 30080).into();
    for name in ["forced", "first", "last"] {
        cluster.eventually_blocking("each pod answers", STEP_MAX, || {
            let answer = prober::get(&lan, target, "/", Duration::from_secs(1))?;
            ensure!(answer.starts_with(name), "{answer}");
            Ok(())
        })?;
    }

    let path = "/wait/300".to_owned();
    let interval = Duration::from_millis(10);
    let options = Options { path, interval, timeout: STEP_MAX, targets: vec![target] };
    let prober = Prober::start(lan, options)?;
    cluster.kontiki(&["delete", "pod", "alone"])?;
    cluster.kontiki(&["delete", "pod", "first"])?;
    let summary = prober::summarise(&prober.stop());
    ensure!(summary.failed == 0 && summary.answers.contains_key("first v1"), "{summary:?}");
    assert_eq!(waits(&cluster)?, ["drained 1"]);

    cluster.kontiki(&["delete", "pod", "forced", "--force", "--grace-period=0"])?;
    // The last pod stays in the proxy rules, so only the timeout ends its wait.
    cluster.kontiki(&["delete", "pod", "last"])?;
    assert_eq!(waits(&cluster)?, ["drained 1", "unconfirmed 1"]);
    Ok(())
}

#[test]
fn the_wait_for_a_node_that_is_behind_is_not_taken_from_the_grace_period() -> Result<()> {
    let cluster = Cluster::builder().agents_on(&["s1"]).workers(1).start()?;
    cluster.apply(SERVICE)?;
    cluster.eventually_blocking("the pod is created", STEP_MAX, || cluster.apply(SLOW_POD))?;
    let lan = cluster.lab().lan().network()?;
    let target = (cluster.lab().host("w1")?.address(), 30080).into();
    cluster.eventually_blocking("the pod answers", STEP_MAX, || {
        prober::get(&lan, target, "/", Duration::from_secs(1))
    })?;

    let behind = cluster.daemon("w1").context("w1 runs no agent")?;
    behind.signal(Signal::Stop);
    cluster.kontiki(&["delete", "pod", "slow", "--wait=false"])?;
    let codes = cluster.eventually_blocking("the pod has ended", STEP_MAX, || {
        let pod = cluster.kontiki(&["get", "--raw", "/api/v1/namespaces/default/pods/slow"])?;
        let pod = Value::parse(pod.as_bytes())?;
        let code = |list: &str| {
            let state = &pod["status"][list][0]["state"];
            state["terminated"]["exitCode"].as_i64().with_context(|| state.to_string())
        };
        anyhow::Ok([code("containerStatuses")?, code("initContainerStatuses")?])
    });
    behind.signal(Signal::Continue);
    assert_eq!(codes?, [0, 0]);
    let metrics = cluster.kontiki(&["get", "--raw", "/api/v1/nodes/s1/proxy/metrics"])?;
    let short = r#"withdrawal_duration_seconds_bucket{result="unconfirmed",le="2.5"} 0"#;
    assert!(metrics.contains(short), "the wait was not prolonged: {:?}", waits(&cluster)?);
    Ok(())
}
