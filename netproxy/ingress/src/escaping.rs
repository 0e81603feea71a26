//! Percent-encodes the characters of HTTP/1 request lines that hyper refuses. Scripts send them as they are, as in
//! `?q={"a":1}`, and nginx lets them pass.
//!
//! A body must never change. So the stream is left alone from the first request on whose end is not known.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use http::{Method, Request, header};
use http_body::Body;
use memchr::memchr;
use percent_encoding::percent_encode_byte;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The length of a request's body, which hyper finds and the stream needs.
pub(crate) struct BodyLength(AtomicU64);

impl BodyLength {
    const NO_REQUEST: u64 = u64::MAX;
    const UNKNOWN: u64 = u64::MAX - 1;

    pub(crate) fn new() -> Arc<BodyLength> {
        Arc::new(BodyLength(Self::NO_REQUEST.into()))
    }

    /// Called for each request, before its body is read.
    pub(crate) fn announce(&self, request: &Request<impl Body>) {
        let may_switch =
            request.method() == Method::CONNECT || request.headers().contains_key(header::UPGRADE);
        let length = request.body().size_hint().exact().filter(|_| !may_switch);
        // Two requests without a read between them were pipelined.
        if self.0.swap(length.unwrap_or(Self::UNKNOWN), Relaxed) != Self::NO_REQUEST {
            self.0.store(Self::UNKNOWN, Relaxed);
        }
    }

    fn take(&self) -> Option<u64> {
        Some(self.0.swap(Self::NO_REQUEST, Relaxed)).filter(|length| *length < Self::UNKNOWN)
    }
}

/// What the next byte belongs to.
#[derive(Clone, Copy)]
enum Position {
    RequestLine {
        is_empty: bool,
    },
    Header {
        is_empty: bool,
    },
    /// So many bytes have followed a head whose body has no known length yet.
    AfterHead(u64),
    /// So many bytes of a body remain.
    Body(u64),
    Unknown,
}

impl Position {
    const START: Position = Position::RequestLine { is_empty: true };

    /// Passes bytes. Returns the range of them that is part of a request line.
    fn pass(&mut self, bytes: &[u8]) -> std::ops::Range<usize> {
        let (mut at, mut line) = (0, 0..0);
        while at < bytes.len() {
            let rest = &bytes[at..];
            match *self {
                Position::Unknown => break,
                Position::AfterHead(passed) => {
                    *self = Position::AfterHead(passed + rest.len() as u64);
                    break;
                }
                Position::Body(left) => {
                    let count = rest.len().min(usize::try_from(left).unwrap_or(usize::MAX));
                    *self = Position::in_body(left - count as u64);
                    at += count;
                }
                Position::RequestLine { is_empty } | Position::Header { is_empty } => {
                    let end = memchr(b'\n', rest);
                    let text = &rest[..end.unwrap_or(rest.len())];
                    let is_empty = is_empty && text.iter().all(|byte| *byte == b'\r');
                    let is_request_line = matches!(self, Position::RequestLine { .. });
                    if is_request_line {
                        line = at..at + text.len();
                    }
                    *self = match (is_request_line, end.is_some(), is_empty) {
                        // Empty lines may come before a request.
                        (true, false, _) | (true, true, true) => Position::RequestLine { is_empty },
                        (false, false, _) => Position::Header { is_empty },
                        (_, true, false) => Position::Header { is_empty: true },
                        (false, true, true) => Position::AfterHead(0),
                    };
                    at += text.len() + 1;
                }
            }
        }
        line
    }

    fn in_body(left: u64) -> Position {
        if left == 0 { Position::START } else { Position::Body(left) }
    }
}

/// The encoded line, if it has to change.
fn escape(line: &[u8]) -> Option<Vec<u8>> {
    let is_refused = |byte: u8| matches!(byte, b'"' | b'<' | b'>' | b'`');
    let is_utf8 = std::str::from_utf8(line).is_ok();
    if is_utf8 && !line.iter().any(|byte| is_refused(*byte)) {
        return None;
    }
    let mut escaped = Vec::with_capacity(2 * line.len());
    for &byte in line {
        if is_refused(byte) || !byte.is_ascii() {
            escaped.extend(percent_encode_byte(byte).as_bytes());
        } else {
            escaped.push(byte);
        }
    }
    Some(escaped)
}

/// A client's connection; see the module.
pub(crate) struct Escaping<S> {
    stream: S,
    position: Position,
    length: Arc<BodyLength>,
    /// What was read and has not been passed on yet.
    pending: Bytes,
}

impl<S> Escaping<S> {
    pub(crate) fn new(stream: S, length: Arc<BodyLength>) -> Escaping<S> {
        Escaping { stream, position: Position::START, length, pending: Bytes::new() }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Escaping<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.pending.is_empty() {
            let start = buffer.filled().len();
            ready!(Pin::new(&mut self.stream).poll_read(cx, buffer))?;
            if let Position::AfterHead(passed) = self.position {
                let left = self.length.take().and_then(|length| length.checked_sub(passed));
                self.position = left.map_or(Position::Unknown, Position::in_body);
            }
            let bytes = &buffer.filled()[start..];
            let line = self.position.pass(bytes);
            let Some(escaped) = escape(&bytes[line.clone()]) else { return Poll::Ready(Ok(())) };
            self.pending = [&bytes[..line.start], &escaped, &bytes[line.end..]].concat().into();
            buffer.set_filled(start);
        }
        let count = self.pending.len().min(buffer.remaining());
        buffer.put_slice(&self.pending.split_to(count));
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Escaping<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use http::Response;
    use http_body_util::{BodyExt, Full};
    use hyper::{body::Incoming, server::conn::http1, service::service_fn};
    use hyper_util::rt::TokioIo;
    use parking_lot::Mutex;
    use tokio::io::{AsyncWriteExt, duplex, join, sink};

    use super::*;

    /// Targets and bodies as hyper gets them, if the bytes arrive `step` at a time.
    async fn received(sent: &[u8], step: usize) -> Vec<String> {
        let ((mut client, stream), length) = (duplex(step), BodyLength::new());
        let seen = &Mutex::new(Vec::new());
        let service = service_fn(|request: Request<Incoming>| {
            length.announce(&request);
            async move {
                let target = request.uri().to_string();
                let body = request.collect().await.unwrap().to_bytes();
                seen.lock().push(format!("{target} {}", String::from_utf8_lossy(&body)));
                Ok::<_, Infallible>(Response::new(Full::<Bytes>::default()))
            }
        });
        let stream = TokioIo::new(Escaping::new(join(stream, sink()), length.clone()));
        let served = http1::Builder::new().half_close(true).serve_connection(stream, service);
        let _ = tokio::join!(served, async move { client.write_all(sent).await });
        seen.lock().clone()
    }

    #[tokio::test]
    async fn request_lines_change_and_bodies_do_not() {
        let first: &[u8] = b"\r\nGET /<?q={\"a\":\xe9} HTTP/1.1\nA: \"b\"\n\n";
        let sized: &[u8] = b"POST /a HTTP/1.1\r\nContent-Length: 12\r\n\r\n\r\n\r\nGET /<\"\n";
        let chunked: &[u8] =
            b"POST /b HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n3\r\n<\">\r\n0\r\n\r\n";
        let sent = [first, sized, b"GET /c HTTP/1.1\r\n\r\n", sized, chunked, sized].concat();
        let in_sized = "/a \r\n\r\nGET /<\"\n";
        let expected = ["/%3C?q={%22a%22:%E9} ", in_sized, "/c ", in_sized, "/b <\">", in_sized];
        for step in 1..=sent.len() {
            assert_eq!(received(&sent, step).await, expected, "by {step}");
        }
        let later = [sized, b"GET /?q=\"\" HTTP/1.1\r\n\r\n"].concat();
        assert_eq!(received(&later, sized.len()).await, [in_sized, "/?q=%22%22 "]);
    }
}
