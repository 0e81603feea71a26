//! Streamed responses as WebSocket messages: logs and watches for clients such as browsers
//! (upstream's `wsstream.Reader`).
//!
//! Messages of the client are ignored, except ping and close. At the end of the response the server
//! closes with code 1000.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::{Bytes, BytesMut};
use http::Response;
use http_body_util::BodyExt;
use kontiki_api::Status;
use tokio::sync::mpsc::WeakSender;

use super::{
    Streams,
    upgraded::{self, FrameSender, Reader},
    websocket,
};
use crate::{request_context::RequestContext, response::Body, streams::upgrade};

const BINARY: &str = "binary.k8s.io";
const BASE64: &str = "base64.binary.k8s.io";

/// How the body is split into messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Framing {
    /// Binary messages as the chunks come.
    Pieces,
    /// The same in base64, as text.
    Base64,
    /// A text message for each line.
    Lines,
}

/// Whether the request is a WebSocket handshake.
pub fn is_requested(context: &RequestContext) -> bool {
    kontiki_access::upgrade::is_websocket(&context.parts.headers)
}

/// Sends a stream of bytes with the first supported protocol that the client offers; without an
/// offer as binary messages.
pub fn send_bytes(
    streams: &Streams,
    context: &mut RequestContext,
    answer: Response<Body>,
) -> Result<Response<Body>, Status> {
    let offered = websocket::offered(&context.parts.headers);
    let known = offered.iter().find_map(|protocol| match *protocol {
        BINARY => Some((BINARY, Framing::Pieces)),
        BASE64 => Some((BASE64, Framing::Base64)),
        _ => None,
    });
    let (protocol, framing) = match known {
        Some(known) => known,
        None if offered.is_empty() => ("", Framing::Pieces),
        None => {
            return Err(Status::bad_request(format!(
                "requested protocol(s) are not supported: {offered:?}; supports [{BINARY} {BASE64}]"
            )));
        }
    };
    send(streams, context, answer, protocol, framing)
}

/// Sends a message for each line. The client may offer one protocol of any name.
pub fn send_lines(
    streams: &Streams,
    context: &mut RequestContext,
    answer: Response<Body>,
) -> Result<Response<Body>, Status> {
    let protocol = match websocket::offered(&context.parts.headers)[..] {
        [] => String::new(),
        [one] => one.to_owned(),
        _ => return Err(Status::bad_request("websocket: more than one protocol is offered")),
    };
    send(streams, context, answer, &protocol, Framing::Lines)
}

fn send(
    streams: &Streams,
    context: &mut RequestContext,
    answer: Response<Body>,
    protocol: &str,
    framing: Framing,
) -> Result<Response<Body>, Status> {
    let accepted = websocket::accept(&context.parts.headers, protocol)?;
    let client = upgrade::client_connection(context)?;
    let permit = streams.acquire(context)?;
    streams.run(permit, async move {
        let Ok(client) = client.await else { return };
        let (reader, writer, outbox) = upgraded::split(client);
        // A weak sender, so that the reader does not keep the writer open at the end.
        let pongs = outbox.downgrade();
        let speech = async {
            tokio::join!(write_body(answer.into_body(), framing, outbox), writer.run());
        };
        tokio::select! { biased;
            () = read_client(reader, pongs) => {}
            () = speech => {}
        }
    });
    Ok(accepted)
}

/// Reads from the client until it closes.
async fn read_client(mut client: Reader, pongs: WeakSender<Bytes>) {
    let mut decoder = websocket::Decoder::default();
    loop {
        match decoder.next(client.buffer()) {
            Ok(Some(websocket::Event::Ping(payload))) => {
                if let Some(outbox) = pongs.upgrade() {
                    let _ = outbox.try_send(websocket::pong(&payload));
                }
            }
            Ok(Some(websocket::Event::Close)) => return,
            Ok(Some(_)) => {}
            Ok(None) => {
                if !matches!(client.read().await, Ok(true)) {
                    return;
                }
            }
            Err(error) => {
                return tracing::debug!("closing connection after a protocol error: {error}");
            }
        }
    }
}

/// Sends the body, then a close message.
async fn write_body(mut body: Body, framing: Framing, outbox: FrameSender) {
    let mut rest = BytesMut::new();
    while let Some(Ok(frame)) = body.frame().await {
        let Ok(data) = frame.into_data() else { continue };
        for message in messages(framing, &data, &mut rest) {
            if outbox.send(message).await.is_err() {
                return;
            }
        }
    }
    let _ = outbox.send(websocket::close(1000)).await;
}

/// The messages of a chunk; `rest` keeps an incomplete line.
fn messages(framing: Framing, data: &Bytes, rest: &mut BytesMut) -> Vec<Bytes> {
    match framing {
        _ if data.is_empty() => Vec::new(),
        Framing::Pieces => vec![websocket::message(&[data])],
        Framing::Base64 => vec![websocket::text(&STANDARD.encode(data))],
        Framing::Lines => {
            rest.extend_from_slice(data);
            let mut found = Vec::new();
            while let Some(end) = rest.iter().position(|byte| *byte == b'\n') {
                let line = rest.split_to(end + 1);
                found.push(websocket::text(&String::from_utf8_lossy(&line)));
            }
            found
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(framing: Framing, pieces: &[&str], expected: &[&str]) {
        let mut rest = BytesMut::new();
        let pieces = pieces.iter().map(|piece| Bytes::copy_from_slice(piece.as_bytes()));
        let found: Vec<String> = pieces
            .flat_map(|piece| messages(framing, &piece, &mut rest))
            .map(|message| {
                format!("{} {}", message[0] & 15, String::from_utf8_lossy(&message[2..]))
            })
            .collect();
        assert_eq!(found, expected);
    }

    #[test]
    fn body_is_split_into_messages() {
        check(Framing::Pieces, &["one\ntw", "o\n"], &["2 one\ntw", "2 o\n"]);
        check(Framing::Base64, &["one"], &["1 b25l"]);
        check(
            Framing::Lines,
            &["one\ntw", "o\nthree\n", "four"],
            &["1 one\n", "1 two\n", "1 three\n"],
        );
    }
}
