//! Forwards queries for names outside the cluster to the node's resolvers.

use std::{
    collections::HashMap,
    io,
    net::{IpAddr, SocketAddr, SocketAddrV6},
    path::{Path, PathBuf},
    time::Duration,
};

use hickory_proto::{op::Message, rr::Name};
use parking_lot::Mutex;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpStream, UdpSocket},
    time::{Instant, timeout},
};

use super::{cache::Cache, settings};

/// The timeout of one resolver, after which the next one is tried.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a resolver that has failed is asked last.
const AVOIDED_FOR: Duration = Duration::from_secs(30);
/// How long the list of resolvers is cached.
const CACHE_TTL: Duration = Duration::from_secs(5);
/// The file with the upstream servers of systemd-resolved, whose own address is a loopback address.
const RESOLVED_FILE: &str = "/run/systemd/resolve/resolv.conf";

/// The resolvers in the cluster's and the node's current configuration, in order.
#[derive(Debug, Default)]
pub struct Upstreams {
    files: [PathBuf; 2],
    own: Vec<IpAddr>,
    settings: settings::Shared,
    cached: Mutex<CachedServers>,
    answers: Cache,
    /// When resolvers last failed.
    failed: Mutex<HashMap<SocketAddr, Instant>>,
}

#[derive(Debug, Default)]
struct CachedServers {
    servers: Vec<SocketAddr>,
    read_at: Option<Instant>,
}

impl Upstreams {
    /// The name servers in `settings`, or else in a file like `/etc/resolv.conf`, without `own`, to
    /// avoid a loop.
    pub fn new(path: &Path, own: &[IpAddr], settings: settings::Shared) -> Upstreams {
        let files = [path.to_owned(), RESOLVED_FILE.into()];
        Upstreams { settings, ..Upstreams::from_files(files, own) }
    }

    fn from_files(files: [PathBuf; 2], own: &[IpAddr]) -> Upstreams {
        Upstreams { files, own: own.to_vec(), ..Upstreams::default() }
    }

    pub(super) fn settings(&self) -> &settings::Shared {
        &self.settings
    }

    /// The resolvers for a name.
    async fn servers_for(&self, name: &Name) -> Vec<SocketAddr> {
        let configured = self.settings.read().resolvers.for_name(name).map(<[SocketAddr]>::to_vec);
        match configured {
            Some(servers) => {
                servers.into_iter().filter(|server| !self.own.contains(&server.ip())).collect()
            }
            None => self.servers(Instant::now()).await,
        }
    }

    /// The current resolvers. If the file contains none, it is being written or removed: the
    /// previous ones are used.
    async fn servers(&self, now: Instant) -> Vec<SocketAddr> {
        {
            let mut known = self.cached.lock();
            if known.read_at.is_some_and(|time| now < time + CACHE_TTL) {
                return known.servers.clone();
            }
            // Concurrent queries use the cached list.
            known.read_at = known.read_at.map(|_| now);
        }
        let [file, resolved] = &self.files;
        let text = tokio::fs::read_to_string(file).await.unwrap_or_default();
        let mut servers = parse(&text, &self.own);
        if !servers.is_empty() && servers.iter().all(|server| server.ip().is_loopback()) {
            let text = tokio::fs::read_to_string(resolved).await.unwrap_or_default();
            servers = Some(parse(&text, &self.own)).filter(|s| !s.is_empty()).unwrap_or(servers);
        }
        let mut known = self.cached.lock();
        if !servers.is_empty() && known.servers != servers {
            tracing::info!(?servers, "using resolvers for names outside the cluster");
            known.servers = servers;
        }
        known.read_at = Some(now);
        known.servers.clone()
    }

    /// Returns a cached response, or tries the resolvers for the name until one responds. Resolvers
    /// that failed recently are tried last.
    pub async fn forward(&self, name: &Name, query: &[u8], over_tcp: bool) -> Option<Vec<u8>> {
        let servers = self.servers_for(name).await;
        if let Some(answer) = self.answers.get(&servers, query) {
            return Some(answer);
        }
        for server in self.by_health(servers.clone()) {
            let attempt = async {
                if over_tcp {
                    over_stream(server, query).await
                } else {
                    over_datagram(server, query).await
                }
            };
            match timeout(QUERY_TIMEOUT, attempt).await {
                Ok(Ok(answer)) => {
                    self.answers.insert(&servers, query, &answer);
                    return Some(answer);
                }
                Ok(Err(error)) => tracing::debug!("resolver {server}: {error}"),
                Err(_) => tracing::debug!("resolver {server}: no response in {QUERY_TIMEOUT:?}"),
            }
            self.failed.lock().insert(server, Instant::now());
        }
        None
    }

    fn by_health(&self, mut servers: Vec<SocketAddr>) -> Vec<SocketAddr> {
        let mut failed = self.failed.lock();
        failed.retain(|_, at| at.elapsed() < AVOIDED_FOR);
        servers.sort_by_key(|server| failed.contains_key(server));
        servers
    }

    /// Sends a query, and repeats it over TCP if the response is truncated. If TCP fails, the
    /// truncated response is returned.
    pub async fn resolve(&self, query: &Message) -> Option<Message> {
        let name = query.queries.first()?.name();
        let query = query.to_vec().ok()?;
        let answer = Message::from_vec(&self.forward(name, &query, false).await?).ok()?;
        if !answer.metadata.truncation {
            return Some(answer);
        }
        let whole = self.forward(name, &query, true).await;
        whole.and_then(|whole| Message::from_vec(&whole).ok()).or(Some(answer))
    }
}

fn parse(text: &str, own: &[IpAddr]) -> Vec<SocketAddr> {
    let servers = text.lines().filter_map(|line| {
        let mut words = line.split_whitespace();
        (words.next() == Some("nameserver")).then(|| name_server(words.next()?))?
    });
    servers.filter(|server| !own.contains(&server.ip())).collect()
}

/// Parses a name server's address, which may include an interface, as in `fe80::1%eth0`.
fn name_server(text: &str) -> Option<SocketAddr> {
    let Some((address, interface)) = text.split_once('%') else {
        return Some(SocketAddr::new(text.parse().ok()?, 53));
    };
    let index = interface.parse().ok().or_else(|| {
        let table = std::fs::read_to_string("/proc/thread-self/net/if_inet6").ok()?;
        let row = table.lines().find(|row| row.split_whitespace().last() == Some(interface))?;
        u32::from_str_radix(row.split_whitespace().nth(1)?, 16).ok()
    })?;
    Some(SocketAddrV6::new(address.parse().ok()?, 53, 0, index).into())
}

async fn over_datagram(server: SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
    let any: IpAddr = match server {
        SocketAddr::V4(_) => [0, 0, 0, 0].into(),
        SocketAddr::V6(_) => [0_u16; 8].into(),
    };
    // One socket per query: the kernel picks a random port, and drops packets from other addresses.
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(server).await?;
    socket.send(query).await?;
    let mut answer = vec![0; usize::from(u16::MAX)];
    loop {
        let length = socket.recv(&mut answer).await?;
        if answer[..length].get(..2) == query.get(..2) {
            answer.truncate(length);
            return Ok(answer);
        }
    }
}

async fn over_stream(server: SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(server).await?;
    write_framed(&mut stream, query).await?;
    read_framed(&mut stream).await
}

/// Writes a message with its length, as in DNS over TCP.
pub(super) async fn write_framed(stream: &mut TcpStream, message: &[u8]) -> io::Result<()> {
    let length = u16::try_from(message.len()).map_err(io::Error::other)?;
    let mut framed = length.to_be_bytes().to_vec();
    framed.extend_from_slice(message);
    stream.write_all(&framed).await
}

/// Reads a message with its length.
pub(super) async fn read_framed(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let length = stream.read_u16().await?;
    let mut message = vec![0; usize::from(length)];
    stream.read_exact(&mut message).await?;
    Ok(message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_address_is_not_a_resolver() {
        let text = "# comment\nsearch example.org\nnameserver 10.43.0.10\nnameserver 192.0.2.53\n\
                    nameserver nonsense\nnameserver fd00::53\nnameserver fe80::1%2\noptions ndots:5\n";
        let expected: Vec<SocketAddr> = ["192.0.2.53:53", "[fd00::53]:53", "[fe80::1%2]:53"]
            .map(|address| address.parse().unwrap())
            .into();
        assert_eq!(parse(text, &[[10, 43, 0, 10].into()]), expected);
    }

    #[tokio::test]
    async fn resolvers_are_reloaded_from_configuration() {
        let directory = tempfile::tempdir().unwrap();
        let files = ["resolv.conf", "resolved.conf"].map(|name| directory.path().join(name));
        let upstreams = Upstreams::from_files(files.clone(), &[]);
        let mut now = Instant::now();
        let mut check = async |written: &[&str], expected: &[&str]| {
            for (file, text) in files.iter().zip(written) {
                std::fs::write(file, text).unwrap();
            }
            now += CACHE_TTL;
            let servers = upstreams.servers(now).await;
            let servers: Vec<String> = servers.iter().map(|s| s.ip().to_string()).collect();
            assert_eq!(servers, expected, "{written:?}");
        };
        check(&[], &[]).await;
        check(&["nameserver 192.0.2.1\n"], &["192.0.2.1"]).await;
        check(&["nameserver 192.0.2.2\nnameserver 127.0.0.1"], &["192.0.2.2", "127.0.0.1"]).await;
        check(&[""], &["192.0.2.2", "127.0.0.1"]).await;
        check(&["nameserver 127.0.0.53\n"], &["127.0.0.53"]).await;
        check(&["nameserver 127.0.0.53\n", "nameserver 192.0.2.3\n"], &["192.0.2.3"]).await;
    }

    #[tokio::test(start_paused = true)]
    async fn resolver_that_has_failed_is_asked_last_for_a_while() {
        let upstreams = Upstreams::default();
        let [first, second] =
            ["192.0.2.1:53", "192.0.2.2:53"].map(|address| address.parse().unwrap());
        upstreams.failed.lock().insert(first, Instant::now());
        assert_eq!(upstreams.by_health(vec![first, second]), [second, first]);
        tokio::time::advance(AVOIDED_FOR).await;
        assert_eq!(upstreams.by_health(vec![first, second]), [first, second]);
    }
}
