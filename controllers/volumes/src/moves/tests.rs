//! Tests that resume a move from each possible state. The fake kubelets track only file names.

use std::sync::Mutex;

use anyhow::ensure;
use futures::FutureExt;
use kontiki_api::local_volumes::{
    DIRECTORY_ANNOTATION, NODE_LABEL, PROVISIONED_BY, PROVISIONER, READY_ANNOTATION,
};
use kontiki_base::tasks::{TaskKind, Tasks};
use kontiki_client::Informer;
use kontiki_fake_api::FakeApi;
use kontiki_json::{Value, json};
use kontiki_transfer::{
    Frame, Link, Message, Outcome, Task,
    state::{MOVE, PROGRESS},
};

use super::*;
use crate::nodes::Nodes;

/// The files on all nodes, as `NODE/FILE`. With `NODE/short`, the files of that node are shorter,
/// and with `NODE/off` it does not answer.
type Files = Arc<Mutex<BTreeSet<String>>>;

async fn kubelet(node: String, files: Files, mut link: Link) -> std::io::Result<()> {
    let Frame::Message(Message::Start(task)) = link.receiver.receive().await? else {
        panic!("no task")
    };
    let path = |file: File| format!("{node}/{}", file.path().unwrap());
    let add = |file: File| files.lock().unwrap().insert(path(file));
    let remove = |file: File| files.lock().unwrap().remove(&path(file));
    let is_short = files.lock().unwrap().contains(&format!("{node}/short"));
    let length = if is_short { 1 } else { 2 };
    let exists = match task {
        Task::Inspect(file) => files.lock().unwrap().contains(&path(file)),
        Task::Remove(file) => remove(file),
        Task::Unseal { volume } => remove(File::Moved(volume.clone())) && add(File::Image(volume)),
        Task::MoveOut { volume } => {
            link.sender.message(&Message::Ready).await?;
            link.receiver.receive().await?;
            remove(File::Image(volume.clone()));
            link.sender.data(b"end").await?;
            add(File::Moved(volume))
        }
        Task::Receive { volume, .. } => {
            link.receiver.receive().await?;
            add(File::Image(volume))
        }
        other => panic!("{other:?}"),
    };
    link.sender
        .message(&Message::Done(Outcome { size: exists.then_some(length), ..Outcome::default() }))
        .await
}

/// Returns an API with the volumes `a` and `b` of one pod, on their way from the node `s`.
fn cluster(to: &str, states: [&str; 2]) -> FakeApi {
    let api = FakeApi::default();
    let source = (!states[0].contains("sourceless")).then_some("s");
    for name in source.into_iter().chain(["t", "tainted", "unreachable"]) {
        let taints = (name == "tainted").then(|| json!([{"key": "gpu", "effect": "NoSchedule"}]));
        api.put(
            "/api/v1/nodes",
            json!({
                "metadata": {"name": name, "annotations": {DIRECTORY_ANNOTATION: "/v"}},
                "spec": {"taints": taints},
                "status": {"conditions": [{"type": "Ready", "status": "True"}]},
            }),
        );
    }
    let node = |state: &str| {
        if state.starts_with("Switching") || state.starts_with("Cleaning") { to } else { "s" }
    };
    for (name, state) in ["a", "b"].into_iter().zip(states) {
        let mut annotations = json!({PROVISIONED_BY: PROVISIONER, READY_ANNOTATION: "true"});
        if let Some(phase) = state.split_whitespace().next() {
            let force = !state.ends_with("unforced");
            let cancel = state.ends_with("cancel");
            let generation = if state.contains("restored") { 1 } else { 2 };
            let state = json!({
                "from": "s", "to": to, "phase": phase, "force": force, "cancel": cancel,
                "generation": generation, "keeps_source": state.ends_with("by hand"),
            });
            annotations[MOVE] = json!(state.to_string());
        }
        if state.ends_with("by hand") {
            annotations[PROGRESS] = json!("the error before the repair");
        }
        api.put("/api/v1/persistentvolumes", json!({
            "metadata": {"name": name, "labels": {NODE_LABEL: node(state)}, "annotations": annotations},
            "spec": {"claimRef": {"namespace": "n", "name": name}},
        }));
    }
    let claim = |name: &str| json!({"name": name, "persistentVolumeClaim": {"claimName": name}});
    api.put("/api/v1/namespaces/n/pods", json!({
        "metadata": {"name": "db"},
        "spec": {"nodeName": node(states[1]), "containers": [], "volumes": [claim("a"), claim("b")]},
    }));
    api.intercept(|request, objects| {
        let pod = request.target.as_ref().filter(|_| request.creates("eviction"))?;
        if request.body["deleteOptions"]["dryRun"].is_null() {
            objects.remove("pods", &pod.key);
        }
        Some(Ok(json!({})))
    });
    api
}

/// Runs the move to its end. Returns a summary (the volumes' nodes, the files, the number of pods)
/// and the remaining progress annotation.
async fn outcome(to: &str, states: [&str; 2], files: &str) -> (String, String) {
    let api = cluster(to, states);
    let tasks = Tasks::new();
    let files: Files = Arc::new(Mutex::new(files.split(' ').map(str::to_owned).collect()));
    let shared = (files.clone(), tasks.clone());
    let nodes = Nodes::with(move |node| {
        let (files, tasks) = shared.clone();
        async move {
            let is_off = files.lock().unwrap().contains(&format!("{node}/off"));
            ensure!(!is_off && node != "unreachable" && node != "unknown", "no route");
            let up = tokio::io::duplex(4096);
            let down = tokio::io::duplex(4096);
            tasks.spawn(TaskKind::logged("kubelet"), kubelet(node, files, Link::new(down.0, up.1)));
            Ok(Link::new(up.0, down.1))
        }
        .boxed()
    });
    let volumes = Informer::start(api.client(), ListOptions::default(), &tasks);
    let cx =
        Context { client: api.client(), nodes, volumes, tasks, generation: Arc::new(|| Some(2)) };
    let ended = tokio::time::timeout(FAILING_MAX * 2, work(&cx, "s".to_owned())).await;
    let waits = if ended.is_ok() { "" } else { " waits" };
    cx.tasks.stop().await;
    let volumes = api.list("persistentvolumes");
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let nodes: String =
        volumes.iter().map(|volume| text(&volume["metadata"]["labels"][NODE_LABEL])).collect();
    let files = Vec::from_iter(files.lock().unwrap().clone()).join(" ");
    let error = text(&volumes[0]["metadata"]["annotations"][PROGRESS]);
    (format!("{nodes} {files} {}{waits}", api.list("pods").len()), error)
}

#[tokio::test(start_paused = true)]
async fn volumes_of_a_pod_end_on_one_node_with_their_data() {
    let start = "s/a.img s/b.img";
    let moved = "tt t/a.img t/b.img 0";
    let stayed = "ss s/a.img s/b.img 1";
    let half = "s/a.moved s/b.moved t/a.img";
    let arrived = "tt t/a.img t/b.img 1";
    let returned = "ss s/a.img s/b.img 0";
    #[rustfmt::skip]
    let cases = [
        ("t", ["Copying", ""], start, moved, ""),
        ("", ["Copying", "Copying"], start, moved, ""),
        ("t", ["Switching", "Copying"], start, moved, ""),
        ("t", ["Switching", "Switching"], half, arrived, ""),
        ("t", ["Cleaning", "Switching cancel"], "s/b.moved t/a.img t/b.img", arrived, ""),
        ("t", ["Copying", "Copying cancel"], "s/a.img s/b.img t/a.incoming", stayed, ""),
        ("t", ["Switching", "Switching cancel"], half, returned, ""),
        ("t", ["Cleaning"; 2], "s/a.moved t/a.img t/short", "tt s/a.moved t/a.img t/short 1 waits", "a part of it"),
        ("t", ["Cleaning by hand"; 2], "s/a.moved t/a.img t/b.img", "tt s/a.moved t/a.img t/b.img 1", ""),
        ("t", ["Returning", "Switching"], "s/b.moved t/a.img", "ss s/b.img t/a.img 0", ""),
        ("t", ["Returning", "Switching"], half, returned, ""),
        ("t", ["Switching", "Switching"], "s/a.img s/b.img t/a.img", returned, "newer data"),
        ("unreachable", ["Switching", "Switching"], "s/a.moved s/b.img", returned, "no route"),
        ("unreachable", ["Switching restored"; 2], "s/a.moved", "unreachableunreachable s/a.moved 1 waits", "no route"),
        ("unknown", ["Switching restored"; 2], "s/a.moved s/b.img", returned, "no route"),
        ("t", ["Switching restored cancel"; 2], half, "ss s/a.img s/b.img t/a.img 0", ""),
        ("t", ["Switching restored cancel"; 2], "s/a.moved s/b.moved t/a.img t/b.img", arrived, ""),
        ("unreachable", ["Switching restored cancel"; 2], "s/b.moved", "unreachableunreachable s/b.moved 1 waits", "no route"),
        ("t", ["Switching restored sourceless cancel"; 2], "s/off t/a.img t/b.img", "tt s/off t/a.img t/b.img 1", ""),
        ("t", ["Switching restored cancel"; 2], "s/off t/a.img t/b.img", "tt s/off t/a.img t/b.img 1 waits", "no route"),
        ("t", ["Switching restored cancel"; 2], "s/off t/a.img", "ss s/off t/a.img 0 waits", "no route"),
        ("t", ["Returning by hand"; 2], "s/a.img s/b.img t/a.img", "ss s/a.img s/b.img t/a.img 1", ""),
        ("unreachable", ["Copying", ""], start, stayed, "no route"),
        ("t", ["Copying unforced", ""], start, stayed, "--force"),
        ("tainted", ["Copying", ""], start, stayed, "the taint gpu"),
        ("unknown", ["Copying", ""], start, stayed, "does not exist"),
        ("t", ["Copying", ""], "s/a.img t/a.img", "ss s/a.img t/a.img 1", "has the file a.img"),
    ];
    for (to, states, files, expected, reason) in cases {
        let (found, error) = outcome(to, states, files).await;
        assert_eq!(found, expected, "{to} {states:?}: {error}");
        assert!(
            error.contains(reason) && error.is_empty() == reason.is_empty(),
            "{states:?}: {error}"
        );
    }
}
