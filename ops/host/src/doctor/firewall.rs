//! Checks this host's firewalls. The remedies for ufw and firewalld are shell commands.

mod firewalld;
mod ufw;

use std::{
    fs,
    path::Path,
    process::{Command, Stdio},
};

use ipnet::IpNet;
use kontiki_api::replicated_volumes;
use kontiki_base::programs;
use kontiki_command::block_on;
use kontiki_netlink::{address, link};
use kontiki_netproxy::{firewall::Firewall, pod_network::Mode};

use super::{
    installation::Installation,
    report::{Finding, Outcome},
};

/// A port number and its protocol, `tcp` or `udp`.
type Port = (u16, &'static str);

/// The ports of VXLAN and WireGuard. A running cluster can switch to either mode.
const TUNNEL_PORTS: [Port; 2] = [(8472, "udp"), (51820, "udp")];

/// The traffic that the firewall has to allow.
#[derive(Default)]
struct Traffic {
    /// The pod ranges, which an agent does not know until it has joined.
    pods: Vec<IpNet>,
    ports: Vec<Port>,
    /// Whether the node has a copy of a replicated volume, and so needs their range of ports.
    has_copies: bool,
    /// The interface with the node's address.
    uplink: Option<String>,
}

pub(super) fn check(host: &Installation) -> Outcome {
    let has_ufw = programs::find("ufw").is_some();
    let has_firewalld = Path::new("/run/firewalld").exists();
    if !host.is_worker && !has_ufw && !has_firewalld {
        return Outcome::Irrelevant;
    }
    if !rustix::process::geteuid().is_root() {
        return Outcome::Skipped("only root can read the rules".to_owned());
    }
    let own = host.server.as_ref().map(|server| &server.cluster);
    let cluster = host.state.as_ref().map(|state| &state.cluster).or(own);
    let mut traffic = Traffic { uplink: uplink(host), ..Traffic::default() };
    let mut findings = Vec::new();
    if let Some(server) = &host.server {
        traffic.ports.extend([(server.api_port, "tcp"), (server.peer_port, "tcp")]);
    }
    if host.is_worker {
        traffic.ports.push((host.common.kubelet_port, "tcp"));
        let copies = fs::read_dir(host.data_dir.join("kubelet/local-volumes/copies"));
        traffic.has_copies = copies.is_ok_and(|all| all.flatten().any(|one| one.path().is_dir()));
        if cluster.is_none_or(|cluster| cluster.pod_network != Mode::None) {
            traffic.ports.extend(TUNNEL_PORTS);
        }
        if let Some(cluster) = cluster {
            traffic.pods = cluster.cluster_cidr.iter().map(IpNet::trunc).collect();
            let firewall = Firewall::new(traffic.pods.clone(), cluster.cluster_dns.clone());
            findings.extend(closed_chains(&firewall));
        }
    }
    if has_ufw {
        findings.extend(ufw::check(&traffic));
    }
    if has_firewalld {
        findings.extend(firewalld::check(&traffic).unwrap_or_default());
    }
    Outcome::Found(findings)
}

fn closed_chains(firewall: &Firewall) -> Vec<Finding> {
    let chains = block_on(async { Ok(firewall.closed_chains().await) }).unwrap_or_default();
    let findings = chains.into_iter().map(|chain| {
        let remedy = format!("{} # and add the same to the file with your rules", chain.command);
        Finding::warning(chain.message, remedy)
    });
    findings.collect()
}

fn uplink(host: &Installation) -> Option<String> {
    let own = match &host.common.node_ip {
        Some(given) => *given.addresses().first()?,
        None => *kontiki_config::present_addresses(None).ok()?.first()?,
    };
    let index = address::list().ok()?.iter().find(|address| address.local.addr() == own)?.link;
    Some(link::list().ok()?.into_iter().find(|link| link.index == index)?.name)
}

/// Returns a program's untranslated output, or `None` if the program is missing or fails.
pub(super) fn output(program: &str, arguments: &[&str]) -> Option<String> {
    let mut command = Command::new(programs::find(program)?);
    let output = command.args(arguments).env("LC_ALL", "C").stdin(Stdio::null()).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Whether `80`, `80-90` or `80:90` includes a port.
fn includes(range: &str, port: u16) -> bool {
    let (first, last) = range.split_once(['-', ':']).unwrap_or((range, range));
    matches!((first.parse::<u16>(), last.parse()), (Ok(first), Ok(last)) if (first..=last).contains(&port))
}

impl Traffic {
    /// Whether `source` is a range that contains only pods. A port that is open to pods is not open
    /// to nodes.
    fn is_of_pods(&self, source: &str) -> bool {
        source
            .parse::<IpNet>()
            .is_ok_and(|source| self.pods.iter().any(|all| all.contains(&source)))
    }

    /// Returns a warning if required ports are closed. `remedy` receives them in the form
    /// `6443/tcp` or `23700-23999/tcp`.
    fn closed_ports(
        &self,
        firewall: &str,
        is_open: impl Fn(Port) -> bool,
        remedy: impl FnOnce(&[String]) -> String,
    ) -> Option<Finding> {
        let closed = self.ports.iter().filter(|port| !is_open(**port));
        let mut closed: Vec<String> =
            closed.map(|(number, protocol)| format!("{number}/{protocol}")).collect();
        let (first, last) = replicated_volumes::PORTS.into_inner();
        if self.has_copies && !(is_open((first, "tcp")) && is_open((last, "tcp"))) {
            closed.push(format!("{first}-{last}/tcp"));
        }
        let message = format!("{firewall} closes ports of the cluster: {}", closed.join(", "));
        (!closed.is_empty()).then(|| Finding::warning(message, remedy(&closed)))
    }

    #[cfg(test)]
    fn example() -> Traffic {
        Traffic {
            pods: vec!["10.42.0.0/16".parse().unwrap()],
            ports: vec![(6443, "tcp"), (8472, "udp")],
            has_copies: false,
            uplink: Some("eth0".to_owned()),
        }
    }
}
