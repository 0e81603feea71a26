//! Percent-encodes the characters in HTTP/1 request lines that hyper rejects. Scripts send them
//! unencoded, as in `?q={"a":1}`, and nginx accepts them. Pods still receive the original
//! [`RawTarget`].
//!
//! A body must never be changed. So escaping stops for good at the first request whose length is
//! unknown.

mod position;

use std::{
    io::{self, IoSlice},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use http::{Method, Request, header};
use http_body::Body;
use kontiki_base::linger::Linger;
use parking_lot::Mutex;
use percent_encoding::percent_encode_byte;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use self::position::Position;
use crate::spelling::Spelling;

/// A request extension with the path and query exactly as the client sent them.
#[derive(Clone)]
pub(crate) struct RawTarget(pub(crate) Vec<u8>);

/// The state shared between the stream and the handler of its requests.
#[derive(Default)]
pub(crate) struct Exchange(Mutex<State>);

#[derive(Default)]
struct State {
    target: Option<RawTarget>,
    /// The number of requests since the last read. More than one means that they were pipelined.
    requests: u32,
    /// The body length of the last request.
    length: Option<u64>,
    may_switch: bool,
}

impl Exchange {
    /// Records a request's body length, and attaches its [`RawTarget`], if any. Call this for each
    /// request before reading its body.
    pub(crate) fn begin(&self, request: &mut Request<impl Body>) {
        let mut state = self.0.lock();
        state.may_switch =
            request.method() == Method::CONNECT || request.headers().contains_key(header::UPGRADE);
        state.length = request.body().size_hint().exact().filter(|_| !state.may_switch);
        state.requests = state.requests.saturating_add(1);
        if let Some(target) = state.target.take() {
            request.extensions_mut().insert(target);
        }
    }

    fn take_length(&self) -> Option<u64> {
        let mut state = self.0.lock();
        let is_single = std::mem::take(&mut state.requests) == 1;
        state.length.filter(|_| is_single)
    }
}

/// Returns the encoded line, if it has to change.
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

/// Returns the path and query of a request line, or `None` if the target does not start with `/`.
fn target_of(line: &[u8]) -> Option<RawTarget> {
    let target = line.split(|byte| *byte == b' ').nth(1)?.split(|byte| *byte == b'#').next()?;
    target.starts_with(b"/").then(|| RawTarget(target.to_vec()))
}

/// A client connection whose request lines are escaped, as the module documentation describes.
pub(crate) struct Escaping<S> {
    stream: S,
    exchange: Arc<Exchange>,
    spelling: Arc<Spelling>,
    position: Position,
    /// The earlier parts of a request line that needs several reads.
    line: Vec<u8>,
    is_escaped: bool,
    /// The bytes that were read but not passed on yet.
    pending: Bytes,
    linger: Option<Linger>,
}

impl<S> Escaping<S> {
    pub(crate) fn new(stream: S, exchange: Arc<Exchange>, spelling: Arc<Spelling>) -> Escaping<S> {
        let position = Position::START;
        let line = Vec::new();
        let pending = Bytes::new();
        Escaping {
            stream,
            exchange,
            spelling,
            position,
            line,
            is_escaped: false,
            pending,
            linger: None,
        }
    }

    fn enter_body(&mut self) {
        if let Position::AfterHead(passed) = self.position {
            let left = self.exchange.take_length().and_then(|length| length.checked_sub(passed));
            self.position = left.map_or(Position::Unknown, Position::in_body);
        }
    }

    /// Returns the bytes that hyper gets instead of `bytes`, or `None` if they are unchanged.
    fn pass(&mut self, bytes: &[u8]) -> Option<Bytes> {
        self.enter_body();
        let line = self.position.pass(bytes, &self.spelling);
        let escaped = escape(&bytes[line.clone()]);
        let is_partial = matches!(self.position, Position::RequestLine { .. });
        self.is_escaped |= escaped.is_some();
        if is_partial || self.is_escaped {
            self.line.extend_from_slice(&bytes[line.clone()]);
        }
        if !is_partial {
            let whole = std::mem::take(&mut self.line);
            if std::mem::take(&mut self.is_escaped) {
                self.exchange.0.lock().target = target_of(&whole);
            }
        }
        Some([&bytes[..line.start], &escaped?, &bytes[line.end..]].concat().into())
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
            let Some(other) = self.pass(&buffer.filled()[start..]) else {
                return Poll::Ready(Ok(()));
            };
            self.pending = other;
            buffer.set_filled(start);
        }
        let count = self.pending.len().min(buffer.remaining());
        buffer.put_slice(&self.pending.split_to(count));
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Escaping<S> {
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
        let this = &mut *self;
        if this.linger.is_none() {
            ready!(Pin::new(&mut this.stream).poll_shutdown(cx))?;
            this.enter_body();
            // After a protocol upgrade, any further bytes from the client are for the pod.
            let is_sending = matches!(this.position, Position::Body(_) | Position::Unknown);
            this.linger = (is_sending && !this.exchange.0.lock().may_switch).then(Linger::start);
        }
        this.linger
            .as_mut()
            .map_or(Poll::Ready(()), |linger| linger.poll(cx, &mut this.stream))
            .map(Ok)
    }
}

#[cfg(test)]
mod tests;
