//! Shuts all clients out of the old API server, except this command and that server itself.
//!
//! Addresses and users cannot tell them apart, since local clients are root too. So a rule of
//! nftables admits the connections that the two processes have now, and resets all others. Where the
//! server has a cgroup of its own, its new connections are admitted too: k3s reaches each webhook
//! through its own port.

use std::{collections::BTreeSet, fs, path::Path};

use anyhow::{Context, Result, ensure};
use kontiki_netproxy::command;

const TABLE: &str = "inet kontiki-import";
const LISTENING: &str = "0A";

/// A row of `/proc/net/tcp`.
#[derive(Debug, PartialEq, Eq)]
struct Socket {
    local_port: u16,
    remote_port: u16,
    is_listening: bool,
    inode: u64,
}

/// Closes the `ports` to all connections but the present ones of this process and of the listeners.
pub(crate) async fn begin(ports: &[u16]) -> Result<()> {
    let tables = ["/proc/self/net/tcp", "/proc/self/net/tcp6"].map(fs::read_to_string);
    let sockets: Vec<Socket> = tables.iter().flatten().flat_map(|table| parse(table)).collect();
    let is_listener = |socket: &&Socket| socket.is_listening && ports.contains(&socket.local_port);
    let listeners: BTreeSet<u64> = sockets.iter().filter(is_listener).map(|s| s.inode).collect();
    let mut admitted = socket_inodes(Path::new("/proc/self"));
    let mut cgroup = None;
    for process in fs::read_dir("/proc").context("cannot list processes")?.flatten() {
        let inodes = socket_inodes(&process.path());
        if !inodes.is_disjoint(&listeners) {
            admitted.extend(inodes);
            cgroup = own_cgroup(&process.path());
        }
    }
    let load = async |cgroup: Option<&str>| {
        let rules = rules(ports, &sockets, &admitted, cgroup)?;
        command::run("nft", &["-f", "-"], &rules).await.context("cannot shut the clients out")
    };
    // A kernel may be unable to match cgroups.
    if cgroup.is_none() || load(cgroup.as_deref()).await.is_err() {
        load(None).await?;
    }
    Ok(())
}

/// Returns the cgroup v2 of a process without its first slash, unless this process is in it too.
fn own_cgroup(process: &Path) -> Option<String> {
    let cgroup_of = |process: &Path| {
        let table = fs::read_to_string(process.join("cgroup")).ok()?;
        table.lines().find_map(|line| line.strip_prefix("0::/")).map(str::to_owned)
    };
    let ours = cgroup_of(Path::new("/proc/self"))?;
    cgroup_of(process)
        .filter(|cgroup| !Path::new(&ours).starts_with(cgroup) && !cgroup.contains('"'))
}

/// Drops the first packet of new connections to `port`. Clients repeat it, and so get through after
/// [`end`] without having seen an error.
pub(crate) async fn delay(port: u16) -> Result<()> {
    let rules = format!(
        "table {TABLE} {{\n\
         chain delay {{\n\
         type filter hook input priority -200; policy accept;\n\
         tcp dport {port} tcp flags & (syn | ack) == syn drop\n\
         }}\n}}\n"
    );
    command::run("nft", &["-f", "-"], &rules).await.context("cannot change the firewall")?;
    Ok(())
}

/// Opens the ports again, if they are closed.
pub(crate) async fn end() -> Result<()> {
    let rules = format!("table {TABLE}\ndelete table {TABLE}\n");
    command::run("nft", &["-f", "-"], &rules).await.context("cannot change the firewall")?;
    Ok(())
}

fn rules(
    ports: &[u16],
    sockets: &[Socket],
    admitted: &BTreeSet<u64>,
    cgroup: Option<&str>,
) -> Result<String> {
    let kept = sockets
        .iter()
        .filter(|socket| ports.contains(&socket.remote_port) && admitted.contains(&socket.inode));
    let kept: BTreeSet<u16> = kept.map(|socket| socket.local_port).collect();
    ensure!(!kept.is_empty(), "the connection to the old API server is lost; run this again");
    let list = |ports: &mut dyn Iterator<Item = &u16>| {
        ports.map(u16::to_string).collect::<Vec<_>>().join(", ")
    };
    let kept = list(&mut kept.iter());
    let closed = list(&mut ports.iter());
    let of_server = cgroup.map(|path| {
        let level = path.split('/').count();
        format!("tcp dport {{ {closed} }} socket cgroupv2 level {level} \"{path}\" accept\n")
    });
    let of_server = of_server.unwrap_or_default();
    // Only a packet on its way out is known by the socket that has sent it.
    Ok(format!(
        "table {TABLE} {{\n\
         chain input {{\n\
         type filter hook input priority -200; policy accept;\n\
         iif != lo tcp dport {{ {closed} }} reject with tcp reset\n\
         }}\n\
         chain output {{\n\
         type filter hook output priority 200; policy accept;\n\
         tcp sport {{ {kept} }} accept\n\
         {of_server}\
         fib daddr type local tcp dport {{ {closed} }} reject with tcp reset\n\
         }}\n}}\n"
    ))
}

fn parse(table: &str) -> impl Iterator<Item = Socket> {
    table.lines().filter_map(|row| {
        let fields: Vec<&str> = row.split_whitespace().collect();
        let port =
            |index: usize| u16::from_str_radix(fields.get(index)?.split_once(':')?.1, 16).ok();
        Some(Socket {
            local_port: port(1)?,
            remote_port: port(2)?,
            is_listening: *fields.get(3)? == LISTENING,
            inode: fields.get(9)?.parse().ok()?,
        })
    })
}

fn socket_inodes(process: &Path) -> BTreeSet<u64> {
    let descriptors = fs::read_dir(process.join("fd")).into_iter().flatten().flatten();
    let inode = |descriptor: fs::DirEntry| {
        let target = fs::read_link(descriptor.path()).ok()?;
        target.to_str()?.strip_prefix("socket:[")?.strip_suffix(']')?.parse().ok()
    };
    descriptors.filter_map(inode).collect()
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn only_connections_of_admitted_processes_are_kept() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let own = TcpStream::connect(address).unwrap();
        let admitted = socket_inodes(Path::new("/proc/self"));
        let _later = TcpStream::connect(address).unwrap();
        let table = fs::read_to_string("/proc/self/net/tcp").unwrap();
        let sockets: Vec<Socket> = parse(&table).collect();

        let text = rules(&[address.port()], &sockets, &admitted, None).unwrap();
        let kept = format!("tcp sport {{ {} }} accept", own.local_addr().unwrap().port());
        assert!(text.contains(&kept), "{text}");
        assert!(rules(&[address.port()], &sockets, &BTreeSet::new(), None).is_err());
    }
}
