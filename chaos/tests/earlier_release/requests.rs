//! Steady requests to every node, by its Ingress with TLS and by its node port.

use std::{fs, path::PathBuf, process::Command};

use anyhow::Result;
use kontiki_lab::{Daemon, Signal};
use kontiki_testkit::eventually_blocking;

use super::stage::{NODES, STEP_MAX, Stage};

/// The line that curl writes for a successful request: its exit code and the response's status.
const SUCCESS: &str = "0 200";
/// The exit codes of curl for a connection that is refused, or closed before its response.
const CONNECTION_LOST: [&str; 5] = ["7 ", "35 ", "52 ", "55 ", "56 "];

const REQUESTS_PER_SECOND: usize = 4;
/// Ports that may close are closed for a restart, and after a rollback for 5 seconds more.
const CLOSED_SECONDS_MAX: usize = 10;
/// New connections to the Ingress wait while their node restarts, for which `kontiki upgrade` allows
/// this time.
const INGRESS_SECONDS_MAX: &str = "25";
/// The kernel serves node ports, so a restart must not delay them.
const NODE_PORT_SECONDS_MAX: &str = "3";

/// What a release does with the ports of the Ingress while a node restarts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Ports {
    StayOpen,
    MayClose,
}

pub(super) struct Requests<'a> {
    stage: &'a Stage,
    clients: Vec<Client>,
}

/// A curl that sends requests to one port, each on a new connection, and logs a line for each.
struct Client {
    name: String,
    is_of_ingress: bool,
    curl: Daemon,
    log: PathBuf,
    lines_checked: usize,
}

impl<'a> Requests<'a> {
    pub(super) fn start(stage: &'a Stage) -> Result<Requests<'a>> {
        let lan = stage.cluster.lab().lan();
        let mut clients = Vec::new();
        for node in NODES {
            for (scheme, port, seconds_max) in
                [("https", 443, INGRESS_SECONDS_MAX), ("http", 30080, NODE_PORT_SECONDS_MAX)]
            {
                let name = format!("{node}-port-{port}");
                let mut command = Command::new("curl");
                command.args(curl_flags(stage, node, seconds_max)?);
                command.arg("--rate").arg(format!("{REQUESTS_PER_SECOND}/s"));
                command.args(["--http1.1", "--header", "Connection: close"]);
                command.args(["--output", "/dev/null"]);
                // Unlike stdout, stderr is not buffered.
                command.args(["--write-out", "%{stderr}%{exitcode} %{http_code}\n"]);
                command.arg(format!("{scheme}://shop.example:{port}/?[1-1000000]"));
                let curl = lan.spawn(&name, &mut command)?;
                let log = lan.disk().join(format!("{name}.log"));
                clients.push(Client {
                    name,
                    is_of_ingress: port == 443,
                    curl,
                    log,
                    lines_checked: 0,
                });
            }
        }
        Ok(Requests { stage, clients })
    }

    /// Waits until every port answers, and describes the requests that failed since the last call.
    pub(super) fn failures(&mut self, ports: Ports) -> Result<Vec<String>> {
        let mut failures = Vec::new();
        let mut sent = 0;
        let mut lost = 0;
        for client in &mut self.clients {
            let earlier = client.new_lines()?.len();
            let lines = eventually_blocking(format!("{} answers", client.name), STEP_MAX, || {
                let lines = client.new_lines().ok()?;
                (lines.len() > earlier && lines.last()? == SUCCESS).then_some(lines)
            })?;
            client.lines_checked += lines.len();
            let may_close = client.is_of_ingress && ports == Ports::MayClose;
            let mut failed = Vec::from_iter(lines.iter().filter(|line| *line != SUCCESS));
            sent += lines.len();
            lost += failed.len();
            let outages = lines.split(|line| line == SUCCESS);
            let longest_outage = outages.map(<[String]>::len).max().unwrap_or_default();
            if may_close && longest_outage <= CLOSED_SECONDS_MAX * REQUESTS_PER_SECOND {
                failed.retain(|line| !CONNECTION_LOST.iter().any(|code| line.starts_with(code)));
            }
            if !failed.is_empty() {
                failures.push(format!("{} gave curl the codes {failed:?}", client.name));
            }
        }
        self.stage.progress.log(&format!("{lost} of {sent} requests have failed"));
        Ok(failures)
    }
}

impl Client {
    /// Returns the complete lines that have not been checked yet.
    fn new_lines(&self) -> Result<Vec<String>> {
        let log = fs::read_to_string(&self.log)?;
        let complete = log.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n'));
        Ok(complete.skip(self.lines_checked).map(str::to_owned).collect())
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.curl.signal(Signal::Kill);
    }
}

/// Sends one request to a node's Ingress, and returns the response, which names the pod.
pub(super) fn ask_ingress(stage: &Stage, node: &str) -> Result<String> {
    let flags = curl_flags(stage, node, INGRESS_SECONDS_MAX)?;
    let mut words = vec!["curl", "--fail", "--show-error", "https://shop.example/"];
    words.extend(flags.iter().map(String::as_str));
    stage.cluster.lab().lan().run(&words)
}

/// Returns flags that send all requests to one node, and accept only the shop's certificate.
fn curl_flags(stage: &Stage, node: &str, seconds_max: &str) -> Result<Vec<String>> {
    let roots = stage.file("ca.pem");
    let target = format!("::{}:", stage.host(node)?.address());
    let flags = [
        "--silent",
        "--noproxy",
        "*",
        "--max-time",
        seconds_max,
        "--cacert",
        &roots,
        "--connect-to",
        &target,
    ];
    Ok(flags.map(str::to_owned).into())
}
