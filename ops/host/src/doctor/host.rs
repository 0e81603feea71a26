//! The checks of this host: its process, mounts, programs, kernel, rules, ports and clock.

use std::{
    fs,
    io::{self, Read, Write},
    net::{IpAddr, Ipv4Addr, TcpStream},
    path::Path,
    process::{Command, Stdio},
    time::Duration,
};

use kontiki_base::programs::find;
use kontiki_membership::server::rejoin::mounts;
use kontiki_netproxy::pod_network::Mode;

use super::{
    files, firewall,
    installation::Installation,
    kubelet_mount, network_managers,
    report::{Finding, Outcome},
};
use crate::preflight::{self, Problem, kernel::Kernel};

/// A check may block.
pub(super) type HostCheck = fn(&Installation) -> Outcome;

pub(super) const CHECKS: [(&str, HostCheck); 16] = [
    ("process", process),
    ("mounts", all_mounts),
    ("programs", programs),
    ("cgroups", cgroups),
    ("kernel", kernel),
    ("network", network),
    ("rules", rules),
    ("ports", ports),
    ("firewall", firewall::check),
    ("network-managers", network_managers::check),
    ("clock", clock),
    ("disk", files::disk),
    ("fsync", files::fsync),
    ("permissions", files::permissions),
    ("backup-files", files::backup_secrets),
    ("certificates", files::certificates),
];

/// Programs without which a worker starts, their Debian packages, and what needs them.
const OPTIONAL_PROGRAMS: [(&str, &str, &str); 1] = [("mkfs.ext4", "e2fsprogs", "local volumes")];
/// The port of the service proxy's health checks.
const PROXY_PORT: u16 = 10256;
const PROXY_TIMEOUT: Duration = Duration::from_secs(3);

fn read(path: &str) -> Option<String> {
    fs::read_to_string(path).ok().map(|text| text.trim().to_owned())
}

fn process(host: &Installation) -> Outcome {
    let directory = host.data_dir.display();
    let unit = host.unit();
    match (&host.state, &host.process) {
        (None, None) => Outcome::Irrelevant,
        (_, Some(_)) => Outcome::Found(Vec::new()),
        (Some(_), None) => Outcome::Found(vec![Finding::error(
            format!("no kontiki process uses the data folder {directory}"),
            format!(
                "start it: systemctl start {unit}; if it ends, see why: journalctl -u {unit} -n 20"
            ),
        )]),
    }
}

fn all_mounts(host: &Installation) -> Outcome {
    let of_kubelet = kubelet_mount::check(host);
    if host.server.is_none() || host.state.is_none() {
        return of_kubelet.map_or(Outcome::Irrelevant, |finding| Outcome::Found(vec![finding]));
    }
    match mount_findings(&host.data_dir) {
        Ok(findings) => Outcome::Found(findings.into_iter().chain(of_kubelet).collect()),
        Err(error) => Outcome::Skipped(format!("{error:#}")),
    }
}

fn mount_findings(data_dir: &Path) -> anyhow::Result<Vec<Finding>> {
    let directory = data_dir.display();
    let finding = |folder: String| {
        Finding::error(
            format!("the server waits for its store's disk at {directory}/{folder}"),
            format!(
                "mount it; to go on without that disk, remove `mounts` from \
                 {directory}/member.json and restart the server"
            ),
        )
    };
    Ok(mounts::missing(data_dir)?.into_iter().map(finding).collect())
}

fn programs(host: &Installation) -> Outcome {
    if !host.is_worker {
        return Outcome::Irrelevant;
    }
    if kontiki_bundle::is_carried() && !kontiki_bundle::is_unpacked(&host.data_dir) {
        return Outcome::Skipped("the first start unpacks the bundled programs".to_owned());
    }
    let remedy = "provide that; a server with --no-agent needs none of it";
    let checks = [
        preflight::check_programs(&host.common),
        preflight::check_plugins(&host.common, pod_network(host)),
    ];
    let required = checks
        .into_iter()
        .filter_map(Result::err)
        .map(|error| Finding::error(error.to_string(), remedy));
    let optional = OPTIONAL_PROGRAMS.iter().filter(|(program, ..)| find(program).is_none());
    let optional = optional.map(|(program, package, user)| {
        Finding::warning(
            format!("{program} is missing; {user} need it"),
            format!("apt-get install {package}"),
        )
    });
    Outcome::Found(required.chain(optional).collect())
}

fn pod_network(host: &Installation) -> Mode {
    let own = host.server.as_ref().map(|server| &server.cluster);
    let cluster = host.state.as_ref().map(|state| &state.cluster).or(own);
    cluster.map(|cluster| cluster.pod_network).unwrap_or_default()
}

fn error(problem: Problem) -> Finding {
    Finding::error(problem.message, problem.remedy)
}

fn cgroups(host: &Installation) -> Outcome {
    if !host.is_worker {
        return Outcome::Irrelevant;
    }
    Outcome::Found(preflight::cgroups::problems(&host.common).into_iter().map(error).collect())
}

fn kernel(host: &Installation) -> Outcome {
    if !host.is_worker {
        return Outcome::Irrelevant;
    }
    let kernel = Kernel::read();
    let mode = pod_network(host);
    let needed = kernel.for_images(&host.common).into_iter().chain(kernel.for_network(mode));
    let needed = needed.chain(preflight::hosts_file());
    let tunnel =
        kernel.for_tunnel(mode).map(|problem| Finding::warning(problem.message, problem.remedy));
    let findings: Vec<Finding> = needed.map(error).chain(tunnel).collect();
    if findings.is_empty() && !kernel.is_known() {
        let reason = "neither /proc/config.gz, /boot nor /lib/modules describes the running kernel";
        return Outcome::Skipped(reason.to_owned());
    }
    Outcome::Found(findings)
}

fn network(host: &Installation) -> Outcome {
    // The agent enables forwarding when it starts.
    let Some(state) = host.state.as_ref().filter(|_| host.is_worker && host.process.is_some())
    else {
        return Outcome::Irrelevant;
    };
    let has_ipv4 = state.cluster.cluster_cidr.iter().any(|range| range.addr().is_ipv4());
    let key = if has_ipv4 { "net.ipv4.ip_forward" } else { "net.ipv6.conf.all.forwarding" };
    let number =
        |key: &str| read(&format!("/proc/sys/{}", key.replace('.', "/")))?.parse::<u64>().ok();
    let connections =
        number("net.netfilter.nf_conntrack_count").zip(number("net.netfilter.nf_conntrack_max"));
    Outcome::Found(network_findings(key, number(key), connections))
}

fn network_findings(
    key: &str,
    forwarding: Option<u64>,
    connections: Option<(u64, u64)>,
) -> Vec<Finding> {
    let off = forwarding.filter(|value| *value == 0).map(|_| {
        let remedy = format!("sysctl -w {key}=1, and remove what disables it from /etc/sysctl.d");
        Finding::error(format!("{key} is 0, so packets of pods are not forwarded"), remedy)
    });
    let full = connections.filter(|(used, most)| *most > 0 && used * 10 >= most * 9).map(|(used, most)| {
        Finding::warning(
            format!("the kernel tracks {used} of at most {most} connections, and drops new ones beyond"),
            "raise the sysctl net.netfilter.nf_conntrack_max",
        )
    });
    off.into_iter().chain(full).collect()
}

fn runs_proxy(host: &Installation) -> bool {
    host.state.as_ref().is_none_or(|state| state.cluster.runs(kontiki_config::Component::Proxy))
}

/// Asks this node's service proxy whether its rules are current.
fn rules(host: &Installation) -> Outcome {
    if !host.is_worker || host.process.is_none() || !runs_proxy(host) {
        return Outcome::Irrelevant;
    }
    match proxy_health() {
        Ok(response) => judge_rules(&response, host.unit()),
        Err(error) => Outcome::Skipped(format!("port {PROXY_PORT} does not answer: {error}")),
    }
}

/// Returns the proxy's response to `/healthz`, up to its status code.
fn proxy_health() -> io::Result<String> {
    let address = (Ipv4Addr::LOCALHOST, PROXY_PORT).into();
    let mut stream = TcpStream::connect_timeout(&address, PROXY_TIMEOUT)?;
    stream.set_read_timeout(Some(PROXY_TIMEOUT))?;
    stream.write_all(b"GET /healthz HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")?;
    let mut response = [0; "HTTP/1.1 200".len()];
    stream.read_exact(&mut response)?;
    Ok(String::from_utf8_lossy(&response).into_owned())
}

fn judge_rules(response: &str, unit: &str) -> Outcome {
    match response {
        "HTTP/1.1 200" => Outcome::Found(Vec::new()),
        "HTTP/1.1 503" => Outcome::Found(vec![Finding::error(
            "this node's rules for Services or policies are not current",
            format!(
                "check that it reaches a server and that no other program holds its nftables \
                 tables; its log says why: journalctl -u {unit} -n 50"
            ),
        )]),
        _ => Outcome::Skipped(format!("port {PROXY_PORT} answers {response:?}")),
    }
}

/// Checks that the ports are free. It does not bind them, which could make a starting service fail.
fn ports(host: &Installation) -> Outcome {
    if host.process.is_some() {
        return Outcome::Irrelevant;
    }
    let any = IpAddr::from([0; 4]);
    let mut wanted = Vec::new();
    if let Some(server) = &host.server {
        let ports = [
            (server.api_port, "--api-port"),
            (server.store_port, "--store-port"),
            (server.peer_port, "--peer-port"),
        ];
        let ports =
            ports.into_iter().filter(|(port, _)| !server.is_witness || *port != server.store_port);
        wanted.extend(ports.map(|(port, flag)| (server.bind_address, port, Some(flag))));
    }
    if host.is_worker {
        wanted.push((any, host.common.kubelet_port, Some("--kubelet-port")));
        if runs_proxy(host) {
            wanted.push((any, PROXY_PORT, None));
        }
    }
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"].map(|path| read(path).unwrap_or_default());
    let taken: Vec<(IpAddr, u16)> =
        tables.iter().flat_map(|table| table.lines()).filter_map(listener).collect();
    wanted.retain(|(own, port, _)| {
        let overlaps =
            |other: &IpAddr| own.is_unspecified() || other.is_unspecified() || own == other;
        taken.iter().any(|(address, other)| other == port && overlaps(address))
    });
    let finding = |(_, port, flag): (IpAddr, u16, Option<&str>)| {
        let choice = flag.map(|flag| format!(", or choose another {flag}")).unwrap_or_default();
        let remedy = format!("stop the program that `ss -ltnp 'sport = {port}'` names{choice}");
        Finding::error(format!("port {port} is in use"), remedy)
    };
    Outcome::Found(wanted.into_iter().map(finding).collect())
}

/// A listening socket of `/proc/net/tcp`, whose addresses are hexadecimal words in the host's byte order.
fn listener(line: &str) -> Option<(IpAddr, u16)> {
    let [_, local, _, "0A", ..] = line.split_whitespace().collect::<Vec<_>>()[..] else {
        return None;
    };
    let (address, port) = local.split_once(':')?;
    let word =
        |at: usize| u32::from_str_radix(address.get(at..at + 8)?, 16).ok().map(u32::to_ne_bytes);
    let words: Vec<[u8; 4]> = (0..address.len()).step_by(8).map(word).collect::<Option<_>>()?;
    let address = match words[..] {
        [only] => IpAddr::from(only),
        _ => IpAddr::from(<[u8; 16]>::try_from(words.concat()).ok()?).to_canonical(),
    };
    Some((address, u16::from_str_radix(port, 16).ok()?))
}

/// Without systemd, the clock is only compared with those of the servers.
fn clock(_: &Installation) -> Outcome {
    let mut command = Command::new("timedatectl");
    let output = command
        .args(["show", "--property=NTPSynchronized", "--value"])
        .stdin(Stdio::null())
        .output();
    match output.as_ref().map(|output| output.stdout.trim_ascii()) {
        Ok(b"yes") => Outcome::Found(Vec::new()),
        Ok(b"no") => Outcome::Found(vec![Finding::warning(
            "the clock is not synchronized; certificates, tokens and schedules depend on it",
            "timedatectl set-ntp true",
        )]),
        _ => Outcome::Irrelevant,
    }
}

#[cfg(test)]
mod tests {
    use super::{super::report::lines, *};

    #[test]
    fn an_awaited_disk_is_named() {
        let data = tempfile::tempdir().unwrap();
        assert_eq!(lines(&mount_findings(data.path()).unwrap()), "");
        fs::write(data.path().join("member.json"), r#"{"mounts": ["store"]}"#).unwrap();
        let found = lines(&mount_findings(data.path()).unwrap());
        assert!(
            found.starts_with("error: the server waits") && found.ends_with("/store"),
            "{found}"
        );
    }

    #[test]
    fn rules_are_stale_if_the_proxy_says_so() {
        for (response, expected) in
            [("HTTP/1.1 200", Some(0)), ("HTTP/1.1 503", Some(1)), ("SSH-2.0", None)]
        {
            let count = match judge_rules(response, "kontiki") {
                Outcome::Found(findings) => Some(findings.len()),
                _ => None,
            };
            assert_eq!(count, expected, "{response}");
        }
    }

    #[test]
    fn forwarding_and_room_for_connections_are_needed() {
        for (forwarding, connections, expected) in [
            (1, (89, 100), ""),
            (0, (0, 0), "error: k is 0"),
            (1, (90, 100), "warning: the kernel tracks 90"),
        ] {
            let found = lines(&network_findings("k", Some(forwarding), Some(connections)));
            assert!(
                found.starts_with(expected) && found.is_empty() == expected.is_empty(),
                "{found}"
            );
        }
    }

    #[test]
    fn only_listening_sockets_count() {
        for (line, expected) in [
            ("0: 0100007F:192B 00000000:0000 0A 0", Some("127.0.0.1 6443")),
            ("0: 0100007F:192B 0100007F:1000 01 0", None),
            ("1: 00000000000000000000000001000000:0050 0:0 0A 0", Some("::1 80")),
            ("sl local_address rem_address st", None),
        ] {
            let found = listener(line).map(|(address, port)| format!("{address} {port}"));
            assert_eq!(found.as_deref(), expected);
        }
    }
}
