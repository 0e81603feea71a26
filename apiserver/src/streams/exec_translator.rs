//! `v5.channel.k8s.io`: translates between a WebSocket client and a kubelet that speaks SPDY.
//!
//! ```text
//! client                      here                          kubelet
//! message [0, bytes]     ->   stdin                    ->   data of stream stdin
//! message [255, 0]       ->   stdin has ended          ->   last frame of stream stdin
//! message [4, json]      ->   the terminal's size      ->   data of stream resize
//! message [1|2, bytes]   <-   stdout, stderr           <-   data of their streams
//! message [3, Status]    <-   how the command ended    <-   data of stream error
//! ```
//!
//! WebSocket cannot close one channel; version 5 added message 255 for that. The client is accepted
//! before the kubelet is called, so errors of the kubelet are sent on channel 3.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode, header};
use http_body_util::{BodyExt, Limited};
use hyper::upgrade::{OnUpgrade, Upgraded};
use kontiki_api::Status;
use kontiki_base::query::Query;
use tokio::{sync::Notify, time::timeout};

use super::{
    Streams,
    spdy::{self, StreamId},
    upgraded::{self, FrameSender, Reader},
    websocket,
};
use crate::{
    dial::{DialTarget, Dialer},
    request_context::RequestContext,
    response::Body,
    streams::upgrade,
};

/// The protocol of the client.
pub const PROTOCOL: &str = "v5.channel.k8s.io";
const KUBELET_PROTOCOL: &str = "v4.channel.k8s.io";

const STDIN: u8 = 0;
const STDOUT: u8 = 1;
const STDERR: u8 = 2;
const ERROR: u8 = 3;
const RESIZE: u8 = 4;
const CLOSE: u8 = 255;

/// WebSocket's close code for a normal end.
const NORMAL_CLOSURE: u16 = 1000;
/// How long the client may take to close, and the kubelet to accept or finish its streams.
const LINGER: Duration = Duration::from_secs(5);
/// Most bytes read of an error of the kubelet.
const REFUSAL_BYTES_MAX: usize = 64 << 10;

/// Whether the client offers the protocol.
pub fn is_requested(headers: &HeaderMap) -> bool {
    kontiki_access::upgrade::is_websocket(headers)
        && websocket::offered(headers).contains(&PROTOCOL)
}

/// The streams of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExecStreams {
    stdin: bool,
    stdout: bool,
    stderr: bool,
    tty: bool,
}

impl ExecStreams {
    /// Reads the requested streams from the query. With a TTY there is no separate stderr.
    pub fn from_query(query: &Query) -> ExecStreams {
        let tty = query.flag("tty");
        ExecStreams {
            stdin: query.flag("stdin"),
            stdout: query.flag("stdout"),
            stderr: query.flag("stderr") && !tty,
            tty,
        }
    }

    /// Channels and names of the streams, in the order in which kubelets expect them.
    fn streams(self) -> impl Iterator<Item = (u8, &'static str)> {
        let all = [
            (true, ERROR, "error"),
            (self.stdin, STDIN, "stdin"),
            (self.stdout, STDOUT, "stdout"),
            (self.stderr, STDERR, "stderr"),
            (self.tty, RESIZE, "resize"),
        ];
        all.into_iter().filter(|(wanted, ..)| *wanted).map(|(_, channel, name)| (channel, name))
    }

    /// The channel of the first, empty message, which clients wait for.
    fn first_channel(self) -> u8 {
        match (self.stdout, self.stderr) {
            (true, _) => STDOUT,
            (_, true) => STDERR,
            _ => ERROR,
        }
    }
}

/// Accepts the client and serves the connection.
pub fn serve(
    streams: &Streams,
    dialer: &Arc<Dialer>,
    context: &mut RequestContext,
    target: DialTarget,
    path: String,
) -> Result<Response<Body>, Status> {
    let wanted = ExecStreams::from_query(&context.query);
    let response = websocket::accept(&context.parts.headers, PROTOCOL)?;
    let client = upgrade::client_connection(context)?;
    let permit = streams.acquire(context)?;
    let dialer = dialer.clone();
    streams.run(permit, async move { translate(&dialer, client, &target, &path, wanted).await });
    Ok(response)
}

async fn translate(
    dialer: &Dialer,
    client: OnUpgrade,
    target: &DialTarget,
    path: &str,
    wanted: ExecStreams,
) {
    let client = match client.await {
        Ok(client) => client,
        Err(error) => return tracing::debug!("connection closed during the upgrade: {error}"),
    };
    let (mut client, writer, outbox) = upgraded::split(client);
    let talking = async {
        let greeting = websocket::message(&[&[wanted.first_channel()]]);
        // If the client is gone, its reader ends.
        let _ = outbox.send(greeting).await;
        let failure = match dial(dialer, target, path).await {
            Ok(kubelet) => forward(&mut client, &outbox, kubelet, wanted).await,
            Err(status) => Some(status),
        };
        if let Some(status) = failure {
            let _ = outbox.send(websocket::message(&[&[ERROR], &status.encode()])).await;
        }
        let _ = outbox.send(websocket::close(NORMAL_CLOSURE)).await;
        drop(outbox);
        let _ = timeout(LINGER, client.drain()).await;
    };
    tokio::join!(talking, writer.run());
}

/// Connects to the kubelet and switches to SPDY.
pub(super) async fn dial(
    dialer: &Dialer,
    target: &DialTarget,
    path: &str,
) -> Result<Upgraded, Status> {
    let mut response = upgrade::request_upgrade(
        dialer,
        target,
        Method::POST,
        path,
        spdy_headers(KUBELET_PROTOCOL),
    )
    .await?;
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        let upgraded = hyper::upgrade::on(&mut response).await;
        return upgraded.map_err(|error| upgrade_error(&error.to_string()));
    }
    let body = Limited::new(response.into_body(), REFUSAL_BYTES_MAX);
    let text = body.collect().await.map(|all| all.to_bytes()).unwrap_or_default();
    Err(upgrade_error(String::from_utf8_lossy(&text).trim()))
}

fn upgrade_error(why: &str) -> Status {
    Status::internal_error(&format!("unable to upgrade connection: {why}"))
}

/// The headers of an upgrade to SPDY.
pub(super) fn spdy_headers(protocol: &'static str) -> HeaderMap {
    let mut headers = HeaderMap::new();
    headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(header::UPGRADE, HeaderValue::from_static("SPDY/3.1"));
    headers.insert("x-stream-protocol-version", HeaderValue::from_static(protocol));
    headers
}

/// WebSocket channels and their SPDY streams.
struct Channels(Vec<(u8, StreamId)>);

impl Channels {
    fn stream(&self, channel: u8) -> Option<StreamId> {
        self.0.iter().find(|(own, _)| *own == channel).map(|(_, stream)| *stream)
    }

    fn channel(&self, stream: StreamId) -> Option<u8> {
        self.0.iter().find(|(_, own)| *own == stream).map(|(channel, _)| *channel)
    }
}

/// Forwards messages in both directions until the command or the client ends. Returns an error that
/// the client is still to get.
async fn forward(
    client: &mut Reader,
    client_outbox: &FrameSender,
    kubelet: Upgraded,
    wanted: ExecStreams,
) -> Option<Status> {
    let (kubelet, writer, outbox) = upgraded::split(kubelet);
    let mut encoder = spdy::Encoder::default();
    let (mut routes, mut opening) = (Channels(Vec::new()), Vec::new());
    for (channel, name) in wanted.streams() {
        let (stream, frame) = encoder.open("streamtype", name);
        routes.0.push((channel, stream));
        opening.extend_from_slice(&frame);
    }
    let _ = outbox.send(Bytes::from(opening)).await;
    let accepted = Notify::new();
    let input = async {
        // containerd never ends an attachment whose input has ended before it has attached the output.
        let _ = timeout(LINGER, accepted.notified()).await;
        from_client(client, &routes, client_outbox, &outbox).await;
    };
    tokio::select! { biased;
        status = from_kubelet(kubelet, &routes, client_outbox, &outbox, &accepted) => status,
        () = input => None,
        () = writer.run_until_peer_ends() => None,
    }
}

/// Forwards messages of the client until it closes.
async fn from_client(
    client: &mut Reader,
    routes: &Channels,
    own: &FrameSender,
    kubelet: &FrameSender,
) {
    let mut decoder = websocket::Decoder::default();
    let mut channel = None;
    loop {
        loop {
            let event = match decoder.next(client.buffer()) {
                Ok(Some(event)) => event,
                Ok(None) => break,
                Err(error) => {
                    return tracing::debug!("closing connection after a protocol error: {error}");
                }
            };
            match event {
                websocket::Event::Data { first, mut bytes } => {
                    if first {
                        channel = None;
                    }
                    if channel.is_none() && !bytes.is_empty() {
                        channel = Some(bytes.split_to(1)[0]);
                    }
                    if !forward_message(routes, kubelet, channel, &bytes).await {
                        return;
                    }
                }
                websocket::Event::Ping(payload) => {
                    let _ = own.try_send(websocket::pong(&payload));
                }
                websocket::Event::Pong => {}
                websocket::Event::Close => return,
            }
        }
        if !matches!(client.read().await, Ok(true)) {
            return;
        }
    }
}

/// Forwards a part of a message; false if the kubelet's connection has ended.
async fn forward_message(
    routes: &Channels,
    kubelet: &FrameSender,
    channel: Option<u8>,
    bytes: &[u8],
) -> bool {
    if bytes.is_empty() {
        return true;
    }
    let frame = match channel {
        Some(channel @ (STDIN | RESIZE)) => {
            routes.stream(channel).map(|stream| spdy::data(stream, bytes))
        }
        Some(CLOSE) => routes.stream(bytes[0]).map(spdy::finish),
        _ => None,
    };
    match frame {
        Some(frame) => kubelet.send(frame).await.is_ok(),
        None => true,
    }
}

/// Forwards output of the container until all its streams have ended. Notifies `accepted` when the
/// kubelet has accepted all streams.
async fn from_kubelet(
    mut kubelet: Reader,
    routes: &Channels,
    client: &FrameSender,
    own: &FrameSender,
    accepted: &Notify,
) -> Option<Status> {
    let mut decoder = spdy::Decoder::default();
    let mut replies = 0;
    let mut open: Vec<u8> = vec![ERROR];
    open.extend([STDOUT, STDERR].iter().filter(|channel| routes.stream(**channel).is_some()));
    let mut has_status = false;
    loop {
        loop {
            let event = match decoder.next(kubelet.buffer()) {
                Ok(Some(event)) => event,
                Ok(None) => break,
                Err(error) => return Some(Status::internal_error(&error.to_string())),
            };
            match event {
                spdy::Event::Data { stream, bytes } => {
                    let Some(channel) = routes.channel(stream) else { continue };
                    has_status |= channel == ERROR;
                    if client.send(websocket::message(&[&[channel], &bytes])).await.is_err() {
                        return None;
                    }
                }
                spdy::Event::Finished(stream) | spdy::Event::Reset(stream) => {
                    let ended = routes.channel(stream);
                    open.retain(|channel| Some(*channel) != ended);
                }
                spdy::Event::Ping(id) if id % 2 == 0 => {
                    let _ = own.try_send(spdy::ping(id));
                }
                spdy::Event::Reply(_) => {
                    replies += 1;
                    if replies == routes.0.len() {
                        accepted.notify_one();
                    }
                }
                spdy::Event::Ping(_) | spdy::Event::GoAway => {}
            }
        }
        if open.is_empty() {
            break;
        }
        // The command has ended; wait only briefly for the rest of its output.
        let more = kubelet.read();
        let more = match open.contains(&ERROR) {
            true => more.await,
            false => timeout(LINGER, more).await.unwrap_or(Ok(false)),
        };
        if !matches!(more, Ok(true)) {
            break;
        }
    }
    let lost = "error reading from error stream: unexpected EOF";
    (!has_status).then(|| Status::internal_error(lost))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exec_streams_are_opened_in_order() {
        let check = |query: &str, expected: &str| {
            let wanted = ExecStreams::from_query(&Query::parse(query));
            let names: Vec<&str> = wanted.streams().map(|(_, name)| name).collect();
            assert_eq!(
                format!("{} greeted on {}", names.join(" "), wanted.first_channel()),
                expected
            );
        };
        check("stdout=true&stderr=true", "error stdout stderr greeted on 1");
        check("stdin=1&stdout=1&stderr=1&tty=1", "error stdin stdout resize greeted on 1");
        check("stdin=true", "error stdin greeted on 3");
        check("stderr=true", "error stderr greeted on 2");
    }

    #[test]
    fn only_v5_protocol_is_translated() {
        let mut headers = HeaderMap::new();
        headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
        headers.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
        headers.insert(header::SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(KUBELET_PROTOCOL));
        assert!(!is_requested(&headers));
        headers.insert(header::SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(PROTOCOL));
        assert!(is_requested(&headers));
    }
}
