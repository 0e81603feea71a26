//! Runs the commands of the tutorial as they stand, on three hosts of the lab.

use std::{collections::HashMap, fs, path::Path, process::Command, time::Duration};

use anyhow::{Context, Result, ensure};
use kontiki_lab::{
    cluster::{Cluster, product},
    tutorial::{self, HOSTS, PAGE, Prompt, blocks, shows},
};

const EXAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/tutorial");
/// How long a command is retried until its output matches the tutorial.
const PATIENCE: Duration = Duration::from_secs(120);

/// A reader with a terminal on each host.
struct Reader {
    cluster: Cluster,
    /// The `export` commands of each host's terminal.
    exports: HashMap<&'static str, &'static str>,
    last_output: String,
}

#[test]
fn the_tutorial_works_as_it_is_written() -> Result<()> {
    let cluster = Cluster::builder().named_servers(&HOSTS).build()?;
    let mut reader = Reader { cluster, exports: HashMap::new(), last_output: String::new() };
    let (without_drbd, _) = tutorial::parts();
    for block in blocks(without_drbd) {
        if let Some((name, _)) = manifest(block) {
            fs::copy(Path::new(EXAMPLES).join(name), reader.cluster.lab().directory().join(name))?;
            continue;
        }
        for Prompt { host, command, expected } in tutorial::prompts(block).context(block)? {
            reader
                .follow(host, command, &expected)
                .with_context(|| format!("{host}# {command}"))?;
        }
    }
    assert!(!reader.last_output.is_empty(), "the page has no command");
    Ok(())
}

#[test]
fn the_tutorial_shows_the_manifests_of_the_examples() -> Result<()> {
    let shown: Vec<(&str, &str)> = blocks(PAGE).filter_map(manifest).collect();
    assert_eq!(shown.len(), fs::read_dir(EXAMPLES)?.count());
    for (name, text) in shown {
        assert_eq!(text, fs::read_to_string(Path::new(EXAMPLES).join(name))?, "{name}");
    }
    Ok(())
}

/// Returns the name and the text of the file that a block shows.
fn manifest(block: &str) -> Option<(&str, &str)> {
    block.strip_prefix("yaml\n# ")?.split_once('\n')
}

impl Reader {
    fn follow(
        &mut self,
        name: &'static str,
        command: &'static str,
        expected: &[&str],
    ) -> Result<()> {
        let lab = self.cluster.lab();
        if command.starts_with("poweroff") {
            self.wait_for_probes(name)?;
            return lab.power_off(name);
        }
        if command.starts_with("export ") {
            self.exports.insert(name, command);
            return Ok(());
        }
        if command.starts_with("kontiki server") {
            return self.start_server(name, command);
        }
        let directory = product()?.parent().context("the binary's folder")?.display().to_string();
        let exports = self.exports.get(name).unwrap_or(&":");
        let script = format!(
            "cd {}; PATH={directory}:$PATH; {exports}; {command}",
            lab.directory().display()
        );
        self.last_output = self.cluster.eventually_blocking("the output fits", PATIENCE, || {
            let mut shell = Command::new("timeout");
            shell.args(["100", "sh", "-c", &script]).env_remove("KUBECONFIG").env("no_proxy", "*");
            let output = lab.host(name)?.output(&mut shell)?;
            let text = String::from_utf8_lossy(&output.stdout).into_owned();
            let errors = String::from_utf8_lossy(&output.stderr);
            ensure!(output.status.success() && shows(&text, expected), "{text}{errors}");
            Ok(text)
        })?;
        Ok(())
    }

    /// Waits until the other servers have observed all machines for ten rounds of heartbeats. A
    /// machine counts as lost only if it has answered their probes before, and this test would
    /// otherwise cut the power within a second of their joining.
    fn wait_for_probes(&self, victim: &str) -> Result<()> {
        let rounds = 10;
        self.cluster.run(async |cluster| {
            for server in HOSTS.into_iter().filter(|server| *server != victim) {
                let client = cluster.client(&[server])?;
                let metric = async |name: &str| -> Result<usize> {
                    let response = client.call(http::Method::GET, "/metrics", None).await?;
                    let text = String::from_utf8_lossy(&response.body);
                    let value = text.lines().find_map(|line| line.strip_prefix(name));
                    Ok(value.with_context(|| format!("{name} is missing"))?.trim().parse()?)
                };
                let received = "kontiki_heartbeat_received_total";
                let enough = metric(received).await? + rounds * HOSTS.len();
                let has_probed = async || {
                    ensure!(metric(received).await? >= enough);
                    ensure!(metric("kontiki_heartbeat_unprobed_nodes").await? == 0);
                    Ok(())
                };
                cluster.eventually("all machines are probed", PATIENCE, has_probed).await?;
            }
            Ok(())
        })
    }

    /// Starts a server with a few extra flags, because lab hosts share the machine's cgroups and
    /// disk.
    fn start_server(&self, name: &str, command: &str) -> Result<()> {
        let host = self.cluster.lab().host(name)?;
        if !host.is_on() {
            self.cluster.lab().power_on(name)?;
        }
        let command = command.replace("TOKEN", self.last_output.trim());
        let mut words: Vec<String> = command.split(' ').skip(1).map(str::to_owned).collect();
        words.extend(self.cluster.node_flags(name)?);
        self.cluster.start(name, &words)
    }
}
