//! The network transport: gRPC on one lazy connection per member and class of traffic, which
//! reconnects by itself.

use std::{collections::HashMap, io, sync::Arc, time::Duration};

use futures::{Stream, StreamExt, future::BoxFuture};
use hyper_util::rt::TokioIo;
use kontiki_base::CancellationToken;
use parking_lot::Mutex;
use rustls::pki_types::ServerName;
use tokio::{io::BufReader, net::TcpStream, runtime::Handle};
use tokio_rustls::TlsConnector;
use tonic::{
    Request, Status,
    transport::{Channel, Endpoint},
};

use super::{
    MESSAGE_BYTES_MAX, READ_BYTES,
    handshake::ANY_MEMBER,
    proto::{Frame, peer_client::PeerClient},
    tls,
    traffic::Traffic,
    transport::{
        Call, ConnectionClass, Frames, Method, Outgoing, StreamMethod, Transport, UploadMethod,
    },
};
use crate::{error::Error, options::Options, types::MemberId};

/// A dead host does not respond: give up and retry, perhaps with a new address.
const CONNECT_MAX: Duration = Duration::from_secs(1);
/// The interval of HTTP/2 pings. A connection is closed if a ping is not answered within
/// `KEEP_ALIVE_MAX`.
const KEEP_ALIVE_EVERY: Duration = Duration::from_secs(1);
const KEEP_ALIVE_MAX: Duration = Duration::from_secs(2);
/// Window of a stream: a batch of entries in flight.
const WINDOW_BYTES: u32 = 4 << 20;

struct Grpc {
    tls: TlsConnector,
    /// Raft's own runtime.
    runtime: Handle,
    channels: Mutex<HashMap<(MemberId, ConnectionClass), (String, Channel)>>,
}

/// The transport over the network.
pub(crate) fn grpc(options: &Options) -> Result<Arc<dyn Transport>, Error> {
    let config = tls::client(&options.tls).map_err(|error| Error::Listen {
        address: options.listen.to_string(),
        reason: error.to_string(),
    })?;
    Ok(Arc::new(Grpc {
        tls: TlsConnector::from(Arc::new(config)),
        runtime: Handle::current(),
        channels: Mutex::default(),
    }))
}

impl Grpc {
    /// A client for a call, which connects when it is used. A connection to an old address is
    /// dropped.
    fn client(&self, call: &Call) -> Result<PeerClient<Channel>, Status> {
        let Call { address, class, header, .. } = call;
        let mut channels = self.channels.lock();
        if header.to == ANY_MEMBER {
            // Used once, so it is not kept.
            return Ok(PeerClient::new(self.connect(address)?));
        }
        let hop = (header.next_hop(), *class);
        let channel = match channels.get(&hop) {
            Some((dialled, channel)) if dialled == address => channel.clone(),
            _ => {
                let channel = self.connect(address)?;
                channels.insert(hop, (address.clone(), channel.clone()));
                channel
            }
        };
        Ok(PeerClient::new(channel)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX))
    }

    fn connect(&self, address: &str) -> Result<Channel, Status> {
        // Plain HTTP for tonic: the connector adds TLS.
        let endpoint = Endpoint::from_shared(format!("http://{address}"))
            .map_err(|error| Status::unavailable(format!("address {address}: {error}")))?
            .connect_timeout(CONNECT_MAX)
            .http2_keep_alive_interval(KEEP_ALIVE_EVERY)
            .keep_alive_timeout(KEEP_ALIVE_MAX)
            .keep_alive_while_idle(true)
            .initial_stream_window_size(WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES);
        let (tls, address) = (self.tls.clone(), address.to_owned());
        let connector = tower::service_fn(move |_: http::Uri| {
            let (tls, address) = (tls.clone(), address.clone());
            async move {
                let stream = TcpStream::connect(&address).await?;
                stream.set_nodelay(true)?;
                // The server name is not checked against the certificate: see `tls`.
                let name = ServerName::try_from("kontiki-store").map_err(io::Error::other)?;
                Ok::<_, io::Error>(TokioIo::new(
                    tls.connect(name, BufReader::with_capacity(READ_BYTES, stream)).await?,
                ))
            }
        });
        // A connection lives on the runtime on which it is made. That of the first caller may be the
        // one of requests, where it would miss its pings under load.
        let _runtime = self.runtime.enter();
        Ok(endpoint.connect_with_connector_lazy(connector))
    }
}

fn request<T>(call: &Call, message: T) -> Request<T> {
    let mut request = Request::new(message);
    call.header.write(request.metadata_mut());
    request
}

fn counted(frames: impl Stream<Item = Frame> + Send + 'static, traffic: Traffic) -> Outgoing {
    Outgoing::new(frames.inspect(move |frame| traffic.count_sent(frame)))
}

impl Transport for Grpc {
    fn unary(
        &self,
        call: Call,
        method: Method,
        message: Frame,
    ) -> BoxFuture<'_, Result<Frame, Status>> {
        Box::pin(async move {
            let mut client = self.client(&call)?;
            let traffic = Traffic::with(call.header.next_hop());
            traffic.count_sent(&message);
            let request = request(&call, message);
            let response = match method {
                Method::Hello => client.hello(request).await,
                Method::Vote => client.vote(request).await,
                Method::PreVote => client.pre_vote(request).await,
                Method::TransferLeader => client.transfer_leader(request).await,
                Method::Administer => client.administer(request).await,
                Method::HeldFiles => client.held_files(request).await,
                Method::Lease => client.lease(request).await,
                Method::Examine => client.examine(request).await,
                Method::Ask => client.ask(request).await,
            };
            response.map(tonic::Response::into_inner).inspect(|frame| traffic.count_received(frame))
        })
    }

    fn stream(
        &self,
        call: Call,
        what: StreamMethod,
        messages: Outgoing,
    ) -> BoxFuture<'_, Result<Frames, Status>> {
        Box::pin(async move {
            let mut client = self.client(&call)?;
            // End the request stream when the response stream is dropped. Otherwise HTTP/2 would
            // keep reading it, and consume requests that belong to the next stream.
            let ended = CancellationToken::new();
            let open = ended.clone().drop_guard();
            let messages = messages.take_until(ended.cancelled_owned());
            let traffic = Traffic::with(call.header.next_hop());
            let request = request(&call, counted(messages, traffic.clone()));
            let responses = match what {
                StreamMethod::Append => client.append_stream(request).await?,
                StreamMethod::Propose => client.propose(request).await?,
                StreamMethod::ReadIndex => client.read_index(request).await?,
            };
            let responses = responses.into_inner().inspect(move |_| {
                let _ = &open;
            });
            Ok(traffic.count_stream(responses, Traffic::count_received))
        })
    }

    fn upload(
        &self,
        call: Call,
        what: UploadMethod,
        parts: Outgoing,
    ) -> BoxFuture<'_, Result<Frame, Status>> {
        Box::pin(async move {
            let mut client = self.client(&call)?;
            let request = request(&call, counted(parts, Traffic::with(call.header.next_hop())));
            let response = match what {
                UploadMethod::InstallSnapshot => client.install_snapshot(request).await,
            };
            response.map(tonic::Response::into_inner)
        })
    }
}
