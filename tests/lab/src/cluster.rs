//! A cluster in the lab: servers and agents as processes on its hosts, and clients outside of them.

mod builder;
mod formation;
mod handicaps;
mod hollow;
mod wait;

use std::{
    collections::BTreeMap,
    ffi::OsString,
    fs,
    net::{SocketAddr, TcpListener},
    path::{Path, PathBuf},
    process::{Command, Output},
    sync::Mutex,
    time::Duration,
};

use anyhow::{Context, bail, ensure};
use futures::future::join_all;
use kontiki_base::tls::{Identity, Roots};
use kontiki_client::{Client, ConnectOptions, ServerList};

pub use self::builder::Builder;
use self::formation::Flags;
use crate::{balancer::Balancer, daemon::Daemon, lab::Lab, namespaces::Network};

/// Port of the API on every server, and of the balancer in front of them.
pub const API_PORT: u16 = 6443;

/// Where a server or agent keeps everything, seen from inside its host.
const DATA_DIR: &str = "/var/lib/kontiki";
/// The name of [`DATA_DIR`] in the host's disk directory.
const DATA_ON_DISK: &str = "var-lib-kontiki";

pub struct Cluster {
    lab: Lab,
    binary: PathBuf,
    servers: Vec<String>,
    workers: Vec<String>,
    flags: Flags,
    command_lines: Mutex<BTreeMap<String, Vec<String>>>,
    variables: Mutex<BTreeMap<String, Vec<(&'static str, OsString)>>>,
    daemons: Mutex<BTreeMap<String, Daemon>>,
    balancers: Mutex<Vec<Balancer>>,
    /// The machine's own network, wherever this is called from.
    machine: Network,
}

impl Cluster {
    /// Returns a builder that defaults to one server without an agent, and no workers.
    pub fn builder() -> Builder {
        Builder::new()
    }

    /// Replaces the binary for all later commands, such as by a copy in the lab's own directory.
    pub fn set_binary(&mut self, binary: PathBuf) {
        self.binary = binary;
    }

    pub fn lab(&self) -> &Lab {
        &self.lab
    }

    pub fn servers(&self) -> &[String] {
        &self.servers
    }

    pub fn workers(&self) -> &[String] {
        &self.workers
    }

    /// Runs `kontiki ARGUMENTS` on a host as its service, now and whenever the host is powered on.
    pub fn start(&self, host: &str, arguments: &[String]) -> anyhow::Result<()> {
        self.command_lines.lock().expect("no panics").insert(host.to_owned(), arguments.to_vec());
        self.start_again(host)
    }

    /// Powers a host on, with its disk and its service.
    pub fn power_on(&self, host: &str) -> anyhow::Result<()> {
        self.lab.power_on(host)?;
        self.start_again(host)
    }

    /// Starts a service that has ended, with the arguments that it had.
    pub fn start_again(&self, host: &str) -> anyhow::Result<()> {
        let lines = self.command_lines.lock().expect("no panics");
        let arguments = lines.get(host).with_context(|| format!("{host} runs no service"))?;
        let mut command = self.command();
        command.args(arguments);
        command
            .envs(self.variables.lock().expect("no panics").get(host).cloned().unwrap_or_default());
        let daemon = self.lab.host(host)?.spawn("kontiki", &mut command)?;
        self.daemons.lock().expect("no panics").insert(host.to_owned(), daemon);
        Ok(())
    }

    /// The service of a host, if it was started.
    pub fn daemon(&self, host: &str) -> Option<Daemon> {
        self.daemons.lock().expect("no panics").get(host).cloned()
    }

    /// Runs a scenario in the lab's outside network. Errors include the tails of the hosts' logs,
    /// because the logs are deleted with the lab.
    pub fn run<T: Send>(
        &self,
        scenario: impl AsyncFnOnce(&Cluster) -> anyhow::Result<T> + Send,
    ) -> anyhow::Result<T> {
        let network = self.lab.lan().network()?;
        let outcome = network.run(|| Ok(network.runtime(2)?.block_on(scenario(self))))?;
        outcome.map_err(|error| self.with_logs(error))
    }

    /// Stops the service of a host, and fails unless it exits successfully.
    pub async fn stop_service(&self, host: &str, grace: Duration) -> anyhow::Result<()> {
        let daemon = self.daemons.lock().expect("no panics").remove(host);
        let status = daemon.with_context(|| format!("{host} runs no service"))?.stop(grace).await;
        ensure!(status.success(), "kontiki on {host} ended with {status}");
        Ok(())
    }

    /// Stops every service; returns those that failed.
    pub async fn stop(&self, grace: Duration) -> Vec<String> {
        let daemons = std::mem::take(&mut *self.daemons.lock().expect("no panics"));
        let stop = daemons.iter().map(|(name, daemon)| async move {
            let status = daemon.stop(grace).await;
            (!status.success()).then(|| format!("kontiki on {name} ended with {status}"))
        });
        join_all(stop).await.into_iter().flatten().collect()
    }

    /// Fails if a service has exited, with the end of its log.
    pub fn check_alive(&self) -> anyhow::Result<()> {
        let daemons = self.daemons.lock().expect("no panics").clone();
        for (name, daemon) in daemons {
            let host = self.lab.host(&name)?;
            if let (true, Some(status)) = (host.is_on(), daemon.exit_status()) {
                bail!("kontiki on {name} ended with {status}:\n{}", host.log_tail("kontiki"));
            }
        }
        Ok(())
    }

    /// A client of these servers, with fail-over.
    pub fn client(&self, servers: &[&str]) -> anyhow::Result<Client> {
        let pki = self.data(&self.servers[0])?.join("pki");
        let identity = Identity::load(&pki.join("admin.crt"), &pki.join("admin.key"))?;
        let roots = Roots::load(&pki.join("ca.crt"))?;
        let address = |name: &&str| -> anyhow::Result<String> {
            Ok(SocketAddr::new(self.lab.host(name)?.address(), API_PORT).to_string())
        };
        let addresses = servers.iter().map(address).collect::<anyhow::Result<Vec<_>>>()?;
        let servers = ServerList::new(addresses);
        Ok(Client::remote(ConnectOptions { servers, roots, identity: Some(identity) })?)
    }

    /// Puts a balancer before the API servers: in the outside world at 10.99.0.1, for `kubectl`,
    /// and on the machine itself at a free port, for its users.
    pub fn balance(&self) -> anyhow::Result<SocketAddr> {
        let address = |name: &String| -> anyhow::Result<SocketAddr> {
            Ok(SocketAddr::new(self.lab.host(name)?.address(), API_PORT))
        };
        let backends: Vec<_> = self.servers.iter().map(address).collect::<anyhow::Result<_>>()?;
        let lan = self.lab.lan();
        let outside = lan.listen(SocketAddr::new(lan.address(), API_PORT))?;
        let here = self.machine.run(|| TcpListener::bind(("127.0.0.1", 0)));
        let here = here.context("listen on the machine")?;
        let mut balancers = self.balancers.lock().expect("no panics");
        balancers.push(Balancer::start(outside, lan.network()?, backends.clone())?);
        let balancer = Balancer::start(here, lan.network()?, backends)?;
        let address = balancer.address();
        balancers.push(balancer);
        self.write_kubeconfig("outside.kubeconfig", SocketAddr::new(lan.address(), API_PORT))?;
        self.write_kubeconfig("machine.kubeconfig", address)?;
        Ok(address)
    }

    /// The kubeconfig that a server wrote, with its list of all servers.
    pub fn admin_kubeconfig(&self) -> anyhow::Result<PathBuf> {
        Ok(self.data(&self.servers[0])?.join("admin.kubeconfig"))
    }

    /// A kubeconfig that names one of the balancers.
    pub fn kubeconfig(&self, name: &str) -> PathBuf {
        self.lab.directory().join(name)
    }

    fn write_kubeconfig(&self, name: &str, server: SocketAddr) -> anyhow::Result<()> {
        let text =
            fs::read_to_string(self.admin_kubeconfig()?).context("the admin's kubeconfig")?;
        fs::write(self.kubeconfig(name), behind_balancer(&text, server))
            .with_context(|| format!("write {name}"))
    }

    /// Runs `kontiki` in the outside world as the administrator.
    pub fn kontiki(&self, words: &[&str]) -> anyhow::Result<String> {
        let mut command = self.command();
        command.args(words).env("KUBECONFIG", self.admin_kubeconfig()?);
        stdout_of(&format!("kontiki {}", words.join(" ")), &self.lab.lan().output(&mut command)?)
    }

    /// Runs `kontiki apply` with this text as its file.
    pub fn apply(&self, manifest: &str) -> anyhow::Result<String> {
        let file = tempfile::Builder::new().suffix(".yaml").tempfile_in(self.lab.directory())?;
        fs::write(&file, manifest)?;
        self.kontiki(&["apply", "-f", &file.path().to_string_lossy()])
    }

    /// Runs the machine's `kubectl`, or `kontiki` if there is none: both have the same commands.
    pub fn kubectl_or_kontiki(&self, words: &[&str]) -> anyhow::Result<String> {
        if has_kubectl() { self.kubectl(words) } else { self.kontiki(words) }
    }

    /// Runs the machine's `kubectl` in the outside world, behind the balancer.
    pub fn kubectl(&self, words: &[&str]) -> anyhow::Result<String> {
        let mut command = Command::new("kubectl");
        command.args(words).env("KUBECONFIG", self.kubeconfig("outside.kubeconfig"));
        command.env("HOME", self.lab.lan().disk());
        stdout_of(&format!("kubectl {}", words.join(" ")), &self.lab.lan().output(&mut command)?)
    }

    /// Returns the path of a host's data directory as seen from this machine.
    pub fn data(&self, host: &str) -> anyhow::Result<PathBuf> {
        Ok(self.lab.host(host)?.disk().join(DATA_ON_DISK))
    }

    /// The containers that a worker's containerd knows, running or not.
    pub fn containers(&self, worker: &str) -> anyhow::Result<Vec<String>> {
        let socket = format!("{DATA_DIR}/kubelet/containerd/containerd.sock");
        let words = ["ctr", "-a", &socket, "-n", "k8s.io", "containers", "ls", "-q"];
        let text = self.lab.host(worker)?.run(&words)?;
        Ok(text.lines().map(str::to_owned).collect())
    }

    fn command(&self) -> Command {
        let mut command = Command::new(&self.binary);
        command.env_remove("KUBECONFIG").env("HOME", DATA_DIR);
        command
    }
}

/// Rewrites a kubeconfig so that the balancer is its only server. The fail-over addresses, which
/// `kontiki` would also try, are reachable only inside the lab.
fn behind_balancer(kubeconfig: &str, balancer: SocketAddr) -> String {
    let mut in_extensions = false;
    let mut text = String::new();
    for line in kubeconfig.lines() {
        let indented = line.len() - line.trim_start().len();
        in_extensions = match line.trim() {
            "extensions:" => true,
            _ => in_extensions && indented >= 4,
        };
        match line.split_once("server:") {
            _ if in_extensions => {}
            Some((indent, _)) => text.push_str(&format!("{indent}server: https://{balancer}\n")),
            None => text.push_str(&format!("{line}\n")),
        }
    }
    text
}

pub fn has_kubectl() -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|directory| directory.join("kubectl").exists())
}

/// Returns the `kontiki` binary: `$KONTIKI_BIN`, or the one that was built with this program.
pub fn product() -> anyhow::Result<PathBuf> {
    let path = match std::env::var_os("KONTIKI_BIN") {
        Some(path) => PathBuf::from(path),
        None => kontiki_testkit::programs::built("kontiki").context("KONTIKI_BIN is not set")?,
    };
    ensure!(path.exists(), "{} is not there; build it, or set KONTIKI_BIN", path.display());
    Path::canonicalize(&path).with_context(|| format!("find {}", path.display()))
}

fn stdout_of(what: &str, output: &Output) -> anyhow::Result<String> {
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    if output.status.success() {
        return Ok(text);
    }
    let printed = text + &String::from_utf8_lossy(&output.stderr);
    bail!("{what} failed ({}): {}", output.status, printed.trim())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn behind_a_balancer_there_is_one_server() {
        let kubeconfig = "clusters:\n- name: kontiki\n  cluster:\n    server: https://10.99.0.11:6443\n    \
                          extensions:\n    - name: kontiki.dev/servers\n      extension:\n        \
                          servers:\n        - 10.99.0.11:6443\nusers:\n- name: admin\n";
        let balancer = SocketAddr::from(([127, 0, 0, 1], 34061));
        assert_eq!(
            behind_balancer(kubeconfig, balancer),
            "clusters:\n- name: kontiki\n  cluster:\n    server: https://127.0.0.1:34061\nusers:\n- \
             name: admin\n"
        );
    }
}
