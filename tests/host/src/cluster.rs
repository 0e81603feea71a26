//! The cluster in the guests, as its clients see it. The clients run on this machine, without
//! emulation.

use std::{ops::Range, path::PathBuf, process::Command, time::Duration};

use anyhow::{Context, Result, ensure};
use kontiki_lab::progress::Progress;
use kontiki_testkit::{Wait, programs};
use serde_json::Value;

use crate::{guest::LIMIT, process, release};

pub(crate) const KUBECONFIG: &str = "admin.kubeconfig";

pub(crate) struct Cluster {
    pub(crate) image: PathBuf,
    pub(crate) progress: Progress,
    /// The numbers of the faults for a replicated volume, if they were chosen.
    pub(crate) faults: Option<Range<usize>>,
}

impl Cluster {
    /// Waits until `observe` succeeds. Polls rarely, because requests are expensive for an emulated
    /// guest.
    pub(crate) fn wait<T>(&self, what: &str, observe: impl Fn() -> Result<T>) -> Result<T> {
        self.wait_every(Duration::from_secs(4), what, observe)
    }

    pub(crate) fn wait_every<T>(
        &self,
        interval: Duration,
        what: &str,
        observe: impl Fn() -> Result<T>,
    ) -> Result<T> {
        let wait = Wait::new(what, LIMIT).every(interval);
        loop {
            match observe() {
                Ok(value) => {
                    self.progress.log(what);
                    return Ok(value);
                }
                Err(seen) => wait.again_blocking(seen)?,
            }
        }
    }

    /// Waits until two servers and a witness vote, and reach each other.
    pub(crate) fn wait_for_witness(&self) -> Result<()> {
        self.wait("two servers and a witness vote", || {
            let status = kontiki("member status")?;
            let has_role = |role: &str| {
                let mut rows = status.lines().map(|line| Vec::from_iter(line.split_whitespace()));
                rows.any(|words| words.get(2..4) == Some(&[role, "yes"]))
            };
            ensure!(["leader", "voter", "witness"].into_iter().all(has_role), "{status}");
            Ok(())
        })
    }

    /// Waits for this many pods with the label `app`, all ready.
    pub(crate) fn ready_pods(&self, app: &str, count: usize) -> Result<Vec<Value>> {
        self.wait(&format!("the pods of {app} are ready"), || {
            let pods = pods(&format!("app={app}"))?;
            ensure!(pods.len() == count, "there are {}", pods.len());
            pods.iter().try_for_each(ensure_ready)?;
            Ok(pods)
        })
    }
}

fn client(program: PathBuf, arguments: &str, input: &str) -> Result<String> {
    let mut command = Command::new(program);
    command.env_clear().env("KUBECONFIG", KUBECONFIG).env("HOME", ".");
    process::output(command.args(arguments.split_whitespace()), input)
}

pub(crate) fn kubectl(arguments: &str) -> Result<String> {
    client(programs::kubectl()?, arguments, "")
}

pub(crate) fn kontiki(arguments: &str) -> Result<String> {
    client(release::BINARY.into(), arguments, "")
}

pub(crate) fn apply(manifest: &str) -> Result<()> {
    client(release::BINARY.into(), "apply -f -", manifest).map(drop)
}

/// Runs `demo-web` in a pod with `kubectl exec`.
pub(crate) fn exec(pod: &str, arguments: &str) -> Result<String> {
    kubectl(&format!("exec {pod} -- /bin/demo-web {arguments}"))
}

/// Returns the JSON at a path below `/api/v1`.
pub(crate) fn get(path: &str) -> Result<Value> {
    Ok(serde_json::from_str(&kubectl(&format!("get --request-timeout=2m --raw /api/v1/{path}"))?)?)
}

/// Returns the pods that match a label selector, except Failed and Succeeded pods.
pub(crate) fn pods(selector: &str) -> Result<Vec<Value>> {
    let fields = "status.phase!=Failed,status.phase!=Succeeded";
    let mut list = get(&format!("pods?labelSelector={selector}&fieldSelector={fields}"))?;
    Ok(serde_json::from_value(list["items"].take())?)
}

pub(crate) fn text<'a>(object: &'a Value, pointer: &str) -> Result<&'a str> {
    object
        .pointer(pointer)
        .and_then(Value::as_str)
        .with_context(|| format!("no {pointer}: {object}"))
}

/// Fails unless the pod or node is ready.
pub(crate) fn ensure_ready(object: &Value) -> Result<()> {
    let mut conditions = object["status"]["conditions"].as_array().into_iter().flatten();
    let is_ready =
        conditions.any(|condition| condition["type"] == "Ready" && condition["status"] == "True");
    ensure!(is_ready, "{} is not ready: {}", object["metadata"]["name"], object["status"]);
    Ok(())
}
