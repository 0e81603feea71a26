//! `SPDY/3.1+portforward.k8s.io`: port-forward's SPDY connection tunnelled through WebSocket
//! messages.
//!
//! The bytes are forwarded as they are. The client is accepted only after the kubelet has switched
//! protocols, so that it gets an ordinary error otherwise and can retry without WebSocket.

use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Method, Response, StatusCode};
use hyper::upgrade::OnUpgrade;
use kontiki_api::Status;
use tokio::time::timeout;

use super::{
    Streams,
    exec_translator::spdy_headers,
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
pub const PROTOCOL: &str = "SPDY/3.1+portforward.k8s.io";
const KUBELET_PROTOCOL: &str = "portforward.k8s.io";
const NORMAL_CLOSURE: u16 = 1000;
/// How long the client may take to close.
const LINGER: Duration = Duration::from_secs(5);

/// Whether the client offers the protocol.
pub fn is_requested(headers: &HeaderMap) -> bool {
    kontiki_access::upgrade::is_websocket(headers)
        && websocket::offered(headers).contains(&PROTOCOL)
}

/// Connects to the kubelet, accepts the client and serves the connection.
pub async fn serve(
    streams: &Streams,
    dialer: &Dialer,
    context: &mut RequestContext,
    target: &DialTarget,
    path: &str,
) -> Result<Response<Body>, Status> {
    let accepted = websocket::accept(&context.parts.headers, PROTOCOL)?;
    let client = upgrade::client_connection(context)?;
    let permit = streams.acquire(context)?;
    let mut answer = upgrade::request_upgrade(
        dialer,
        target,
        Method::POST,
        path,
        spdy_headers(KUBELET_PROTOCOL),
    )
    .await?;
    if answer.status() != StatusCode::SWITCHING_PROTOCOLS {
        return Ok(upgrade::forward_response(answer));
    }
    let kubelet = hyper::upgrade::on(&mut answer);
    streams.run(permit, forward(client, kubelet));
    Ok(accepted)
}

async fn forward(client: OnUpgrade, kubelet: OnUpgrade) {
    let (client, kubelet) = match tokio::try_join!(client, kubelet) {
        Ok(both) => both,
        Err(error) => return tracing::debug!("connection closed during the upgrade: {error}"),
    };
    let (mut client, client_writer, client_outbox) = upgraded::split(client);
    let (kubelet, kubelet_writer, kubelet_outbox) = upgraded::split(kubelet);
    let talking = async {
        tokio::select! { biased;
            () = from_kubelet(kubelet, &client_outbox) => {}
            () = from_client(&mut client, &client_outbox, &kubelet_outbox) => {}
            () = kubelet_writer.run_until_peer_ends() => {}
        }
        let _ = client_outbox.send(websocket::close(NORMAL_CLOSURE)).await;
        drop(client_outbox);
        let _ = timeout(LINGER, client.drain()).await;
    };
    tokio::join!(talking, client_writer.run());
}

async fn from_client(client: &mut Reader, own: &FrameSender, kubelet: &FrameSender) {
    let mut decoder = websocket::Decoder::default();
    loop {
        loop {
            match decoder.next(client.buffer()) {
                Ok(Some(websocket::Event::Data { bytes, .. })) => {
                    if !bytes.is_empty() && kubelet.send(bytes).await.is_err() {
                        return;
                    }
                }
                Ok(Some(websocket::Event::Ping(payload))) => {
                    let _ = own.try_send(websocket::pong(&payload));
                }
                Ok(Some(websocket::Event::Pong)) => {}
                Ok(Some(websocket::Event::Close)) => return,
                Ok(None) => break,
                Err(error) => {
                    return tracing::debug!("closing connection after a protocol error: {error}");
                }
            }
        }
        if !matches!(client.read().await, Ok(true)) {
            return;
        }
    }
}

async fn from_kubelet(mut kubelet: Reader, client: &FrameSender) {
    while matches!(kubelet.read().await, Ok(true)) {
        let bytes: Bytes = kubelet.buffer().split().freeze();
        if client.send(websocket::message(&[&bytes])).await.is_err() {
            return;
        }
    }
}
