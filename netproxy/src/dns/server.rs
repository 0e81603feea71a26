//! Handles DNS queries over UDP and TCP.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use hickory_proto::{
    op::{Message, OpCode, Query, ResponseCode},
    rr::{DNSClass, Record, RecordType},
};
use kontiki_base::{
    backoff::Backoff,
    errors::error_chain,
    tasks::{TaskKind, Tasks},
};
use kontiki_netlink::{
    address::{self, AddressScope},
    blocking,
    link::LOOPBACK,
};
use rand::seq::SliceRandom;
use tokio::{
    net::{TcpListener, TcpStream, UdpSocket},
    sync::Semaphore,
    time::timeout,
};

use super::{
    lookup::{Lookup, look_up},
    message::{decode, encode, respond, udp_limit},
    upstream::{Upstreams, read_framed, write_framed},
    zone::{Resolution, Zone},
};
use crate::{accept::accept, metrics::METRICS, observed::Observed};

const PORT: u16 = 53;
/// Most concurrent forwarded queries over UDP. More are refused, and clients retry.
const FORWARDED_QUERIES_MAX: usize = 512;
/// How long queries that are being forwarded may take after the end of the server.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
const CONNECTIONS_MAX: usize = 512;
const CONNECTION_IDLE_MAX: Duration = Duration::from_secs(10);

/// Why the server cannot listen on an address.
#[derive(Debug, thiserror::Error)]
enum Error {
    /// The address cannot be added to the node.
    #[error(transparent)]
    Address(#[from] kontiki_netlink::Error),
    /// The port is probably in use.
    #[error(
        "cannot listen on {address} (is there another name server on this host, on all of its addresses?)"
    )]
    Listen { address: SocketAddr, source: io::Error },
}

/// The DNS server. Cheap to clone.
#[derive(Clone)]
pub struct Server {
    zone: Arc<Zone>,
    observed: Arc<Observed>,
    upstreams: Arc<Upstreams>,
    forwarding: Arc<Semaphore>,
}

impl Server {
    /// A server of `zone`.
    pub fn new(zone: Zone, observed: Arc<Observed>, upstreams: Upstreams) -> Server {
        Server {
            zone: Arc::new(zone),
            observed,
            upstreams: Arc::new(upstreams),
            forwarding: Arc::new(Semaphore::new(FORWARDED_QUERIES_MAX)),
        }
    }

    /// Serves queries at `address` until the tasks are stopped. Listening is retried, for example
    /// while another DNS server uses the port.
    pub async fn serve_with_retry(self, address: IpAddr, tasks: Tasks) {
        let shutdown = tasks.shutdown();
        let mut backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));
        while !shutdown.is_cancelled() {
            match self.listen(address, &tasks).await {
                Ok(()) => return shutdown.cancelled().await,
                Err(error) => tracing::error!(
                    "cannot serve DNS on {address}, retrying: {}",
                    error_chain(&error)
                ),
            }
            shutdown.run_until_cancelled(backoff.wait()).await;
        }
    }

    /// Adds `address` to the node and starts the UDP and TCP servers there.
    async fn listen(&self, address: IpAddr, tasks: &Tasks) -> Result<(), Error> {
        blocking(move || address::set(LOOPBACK, address, AddressScope::Host)).await?;
        let address = SocketAddr::new(address, PORT);
        let failed = |source| Error::Listen { address, source };
        let socket = Arc::new(UdpSocket::bind(address).await.map_err(failed)?);
        let listener = TcpListener::bind(address).await.map_err(failed)?;
        let server = self.clone();
        let group = tasks.clone();
        tasks.spawn_infallible(TaskKind::part("dns over udp"), async move {
            group.shutdown().run_until_cancelled(server.serve_datagrams(&socket, &group)).await;
            server.drain(&socket, address, &group).await;
        });
        let server = self.clone();
        let group = tasks.clone();
        tasks.spawn_loop(TaskKind::part("dns over tcp"), async move {
            server.serve_streams(&listener, &group).await;
        });
        Ok(())
    }

    async fn serve_datagrams(&self, socket: &Arc<UdpSocket>, tasks: &Tasks) {
        let mut buffer = vec![0; usize::from(u16::MAX)];
        loop {
            // An error here belongs to an earlier response that could not be delivered.
            let Ok((length, client)) = socket.recv_from(&mut buffer).await else { continue };
            self.serve_datagram(socket, &buffer[..length], client, tasks).await;
        }
    }

    /// Answers the queries that have already arrived. The socket is first connected to itself, so
    /// that the kernel no longer matches new queries to it and they go to other nodes.
    async fn drain(&self, socket: &Arc<UdpSocket>, own: SocketAddr, tasks: &Tasks) {
        if socket.connect(own).await.is_err() {
            return;
        }
        let mut buffer = vec![0; usize::from(u16::MAX)];
        while let Ok((length, client)) = socket.try_recv_from(&mut buffer) {
            self.serve_datagram(socket, &buffer[..length], client, tasks).await;
        }
    }

    async fn serve_datagram(
        &self,
        socket: &Arc<UdpSocket>,
        raw: &[u8],
        client: SocketAddr,
        tasks: &Tasks,
    ) {
        let Some(request) = decode(raw) else { return };
        METRICS.dns_requests.with_label_values(&["udp", type_label(&request)]).inc();
        match self.resolve_locally(&request) {
            Decision::Answer(answer) => {
                let _ = socket.send_to(&encode(&answer, udp_limit(&request)), client).await;
            }
            Decision::Forward(target) => {
                let Ok(slot) = self.forwarding.clone().try_acquire_owned() else {
                    let refusal = respond(&request, ResponseCode::Refused);
                    let _ = socket.send_to(&encode(&refusal, 512), client).await;
                    return;
                };
                let (server, socket, raw) = (self.clone(), socket.clone(), raw.to_vec());
                let shutdown = tasks.shutdown();
                tasks.spawn_infallible(TaskKind::logged("dns forward"), async move {
                    let end = async {
                        shutdown.cancelled().await;
                        tokio::time::sleep(DRAIN_TIMEOUT).await;
                    };
                    tokio::select! { biased;
                        answer = server.forward(&request, &raw, target, false) => {
                            let _ = socket.send_to(&answer, client).await;
                        }
                        () = end => {}
                    }
                    drop(slot);
                });
            }
        }
    }

    async fn serve_streams(&self, listener: &TcpListener, tasks: &Tasks) {
        let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        loop {
            let stream = accept(listener).await;
            let Ok(slot) = slots.clone().try_acquire_owned() else { continue };
            let (server, shutdown) = (self.clone(), tasks.shutdown());
            tasks.spawn_infallible(TaskKind::logged("dns connection"), async move {
                shutdown.run_until_cancelled(server.serve_stream(stream)).await;
                drop(slot);
            });
        }
    }

    async fn serve_stream(&self, mut stream: TcpStream) {
        while let Ok(Ok(raw)) = timeout(CONNECTION_IDLE_MAX, read_framed(&mut stream)).await {
            let Some(request) = decode(&raw) else { return };
            METRICS.dns_requests.with_label_values(&["tcp", type_label(&request)]).inc();
            let answer = match self.resolve_locally(&request) {
                Decision::Answer(answer) => encode(&answer, u16::MAX),
                Decision::Forward(target) => self.forward(&request, &raw, target, true).await,
            };
            if write_framed(&mut stream, &answer).await.is_err() {
                return;
            }
        }
    }

    /// Resolves cluster names. Other names have to be forwarded.
    fn resolve_locally(&self, request: &Message) -> Decision {
        if request.metadata.op_code != OpCode::Query {
            return Decision::Answer(respond(request, ResponseCode::NotImp));
        }
        let [query] = &request.queries[..] else {
            return Decision::Answer(respond(request, ResponseCode::FormErr));
        };
        if query.query_class() != DNSClass::IN {
            return Decision::Answer(respond(request, ResponseCode::Refused));
        }
        let kind = query.query_type();
        let settings = self.upstreams.settings().read();
        let lookup = look_up(&self.zone, &settings, &self.observed.read(), query.name(), kind);
        let Lookup { aliases, name, resolution } = lookup;
        if resolution == Resolution::NotInZone {
            let query = Query::query(name, kind);
            return Decision::Forward(Box::new(OutsideQuery { aliases, query }));
        }
        Decision::Answer(self.answer(request, aliases, resolution))
    }

    fn answer(&self, request: &Message, aliases: Vec<Record>, outcome: Resolution) -> Message {
        let is_missing = matches!(outcome, Resolution::NxDomain | Resolution::NoData);
        if is_missing && !self.observed.is_synced() {
            return respond(request, ResponseCode::ServFail);
        }
        let code = match outcome {
            Resolution::NxDomain => ResponseCode::NXDomain,
            _ => ResponseCode::NoError,
        };
        let mut answer = respond(request, code);
        answer.metadata.authoritative = true;
        answer.add_answers(aliases);
        if let Resolution::Records(mut records) = outcome {
            // Clients use the first address, so shuffle them. The first name of an address is its
            // main one.
            if records.first().is_some_and(|first| first.record_type() != RecordType::PTR) {
                records.shuffle(&mut rand::rng());
            }
            answer.add_additionals(self.zone.additional_records(&self.observed.read(), &records));
            answer.add_answers(records);
        } else {
            answer.add_authority(self.zone.start_of_authority());
        }
        answer
    }

    /// Forwards a query, or the target of an alias, to the node's resolvers.
    async fn forward(
        &self,
        request: &Message,
        raw: &[u8],
        target: Box<OutsideQuery>,
        over_tcp: bool,
    ) -> Vec<u8> {
        let limit = if over_tcp { u16::MAX } else { udp_limit(request) };
        let failed = || encode(&respond(request, ResponseCode::ServFail), limit);
        let OutsideQuery { aliases, query } = *target;
        if aliases.is_empty() {
            let answer = self.upstreams.forward(query.name(), raw, over_tcp).await;
            return answer.unwrap_or_else(failed);
        }
        let mut question = Message::query();
        question.metadata.recursion_desired = true;
        question.add_query(query);
        let Some(found) = self.upstreams.resolve(&question).await else { return failed() };
        let mut answer = respond(request, found.metadata.response_code);
        answer.add_answers(aliases);
        answer.add_answers(found.answers);
        encode(&answer, limit)
    }
}

/// A query for the resolvers, and the CNAME records that have led to it.
struct OutsideQuery {
    aliases: Vec<Record>,
    query: Query,
}

enum Decision {
    Answer(Message),
    Forward(Box<OutsideQuery>),
}

fn type_label(request: &Message) -> &'static str {
    match request.queries.first().map(Query::query_type) {
        Some(RecordType::A) => "A",
        Some(RecordType::AAAA) => "AAAA",
        Some(RecordType::PTR) => "PTR",
        Some(RecordType::SRV) => "SRV",
        _ => "other",
    }
}

#[cfg(test)]
mod coredns;
#[cfg(test)]
mod fuzz;

#[cfg(test)]
mod tests {
    use hickory_proto::rr::Name;

    use super::*;

    #[test]
    fn missing_names_are_denied_only_when_all_objects_are_known() {
        let zone = Zone::new("cluster.local", Vec::new(), Vec::new()).expect("a domain");
        let observed = Arc::new(Observed::default());
        let server = Server::new(zone, observed.clone(), Upstreams::default());
        let ask = |name: &str| {
            let mut request = Message::query();
            let name = Name::from_ascii(name).expect("a name");
            request.add_query(Query::query(name, RecordType::A));
            match server.resolve_locally(&request) {
                Decision::Answer(answer) => Some(answer.metadata.response_code),
                Decision::Forward(_) => None,
            }
        };
        assert_eq!(ask("web.default.svc.cluster.local."), Some(ResponseCode::ServFail));
        assert_eq!(ask("example.org."), None);
        observed.set_synced();
        assert_eq!(ask("web.default.svc.cluster.local."), Some(ResponseCode::NXDomain));
    }
}
