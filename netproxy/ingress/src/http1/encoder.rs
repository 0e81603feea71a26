//! Writes a request. The encoder always sets the body's length itself, and never copies the
//! client's header for it.

use std::{
    io::Write as _,
    pin::Pin,
    task::{Context, Poll},
};

use bytes::Bytes;
use http::{HeaderMap, header};
use http_body::{Body, Frame};
use tokio::io::AsyncWrite;

use crate::{
    body::RequestBody, connection::Stream, deadline::Deadline, failure::Failure,
    request::PodRequest,
};

/// More of the body is taken only while fewer bytes wait. Idle connections keep no larger buffer.
const BUFFER_BYTES: usize = 16 << 10;

/// Which side a request's body is waiting for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Waiting {
    ForClient,
    ForPod,
}

#[derive(Default)]
enum State {
    /// The body is being sent, with the number of bytes left, or `None` if it is chunked.
    Body(RequestBody, Option<u64>),
    /// The rest of the request is in the buffer.
    Buffered,
    #[default]
    Sent,
    /// The pod accepts no more data. It may still have sent a response.
    Refused,
}

/// The sending side of a connection.
#[derive(Default)]
pub(super) struct Encoder {
    buffer: Vec<u8>,
    written: usize,
    state: State,
}

impl Encoder {
    pub(super) fn start(&mut self, request: &PodRequest<'_>, body: RequestBody, close: bool) {
        let buffer = &mut self.buffer;
        for part in
            [request.head.method.as_str().as_bytes(), b" ", request.raw_path(), b" HTTP/1.1\r\n"]
        {
            buffer.extend_from_slice(part);
        }
        let line = |buffer: &mut Vec<u8>, name: &str, value: &[u8]| {
            request.spelling.write(name, buffer);
            end_line(buffer, value);
        };
        line(buffer, "host", request.host.as_bytes());
        let (mut states_length, mut after_cookie) = (false, false);
        for (name, value) in request.passed_headers() {
            if name == header::CONTENT_LENGTH {
                states_length = true;
            } else if after_cookie && name == header::COOKIE {
                // Browsers send a header for each cookie over HTTP/2 (RFC 9113, section 8.2.3).
                buffer.truncate(buffer.len() - 2);
                for part in [b"; ", value.as_bytes(), b"\r\n"] {
                    buffer.extend_from_slice(part);
                }
            } else if name != header::TE {
                line(buffer, name.as_str(), value.as_bytes());
            }
            after_cookie = name == header::COOKIE;
        }
        request.added_headers(|name, value| line(buffer, name, value.as_bytes()));
        if let Some(protocol) = request.upgrade {
            line(buffer, "connection", b"upgrade");
            line(buffer, "upgrade", protocol.as_bytes());
        } else if close {
            line(buffer, "connection", b"close");
        }
        let length = body.size_hint().exact();
        match length {
            Some(0)
                if !states_length
                    && !request.head.headers.contains_key(header::TRANSFER_ENCODING) => {}
            Some(length) => drop(write!(buffer, "Content-Length: {length}\r\n")),
            None => line(buffer, "transfer-encoding", b"chunked"),
        }
        buffer.extend_from_slice(b"\r\n");
        self.state = if length == Some(0) { State::Buffered } else { State::Body(body, length) };
    }

    /// Sends as much as the client has given and the pod takes. Progress renews the deadline.
    pub(super) fn send(
        &mut self,
        cx: &mut Context<'_>,
        stream: &mut Stream,
        deadline: &mut Deadline,
    ) -> Result<Waiting, Failure> {
        while self.is_sending() {
            while self.buffer.len() < BUFFER_BYTES
                && let State::Body(body, _) = &mut self.state
                && let Poll::Ready(frame) = Pin::new(body).poll_frame(cx)
            {
                self.add(frame.transpose()?.as_ref())?;
            }
            if self.buffer.is_empty() {
                self.state = match (Pin::new(&mut *stream).poll_flush(cx), &self.state) {
                    (Poll::Pending, _) => break,
                    (Poll::Ready(Ok(())), State::Body(..)) => return Ok(Waiting::ForClient),
                    (Poll::Ready(Ok(())), _) => State::Sent,
                    (Poll::Ready(Err(_)), _) => State::Refused,
                };
                deadline.renew();
                break;
            }
            match Pin::new(&mut *stream).poll_write(cx, &self.buffer[self.written..]) {
                Poll::Pending => break,
                Poll::Ready(Ok(0) | Err(_)) => self.state = State::Refused,
                Poll::Ready(Ok(count)) => self.written += count,
            }
            deadline.renew();
            if self.written == self.buffer.len() {
                self.buffer.clear();
                self.written = 0;
            }
        }
        Ok(Waiting::ForPod)
    }

    pub(super) fn is_sending(&self) -> bool {
        !matches!(self.state, State::Sent | State::Refused)
    }

    /// Adds a part of the body, or its end.
    fn add(&mut self, frame: Option<&Frame<Bytes>>) -> Result<(), Failure> {
        let State::Body(_, left) = &mut self.state else { return Ok(()) };
        let buffer = &mut self.buffer;
        match (frame.and_then(Frame::data_ref), left) {
            (Some(data), Some(left)) => {
                *left = left.checked_sub(data.len() as u64).ok_or(Failure::RequestIncomplete)?;
                buffer.extend_from_slice(data);
                if *left == 0 {
                    self.state = State::Buffered;
                }
            }
            (None, Some(_)) => return Err(Failure::RequestIncomplete),
            // Skip empty data, because an empty chunk would end the body.
            (Some(data), None) if data.is_empty() => {}
            (Some(data), None) => {
                let _ = write!(buffer, "{:x}\r\n", data.len());
                buffer.extend_from_slice(data);
                buffer.extend_from_slice(b"\r\n");
            }
            (None, None) => {
                last_chunk(buffer, frame.and_then(Frame::trailers_ref));
                self.state = State::Buffered;
            }
        }
        Ok(())
    }

    /// Ends a request, and tells whether all of it was sent.
    pub(super) fn finish(&mut self) -> bool {
        if self.buffer.capacity() > BUFFER_BYTES {
            self.buffer = Vec::new();
        }
        matches!(self.state, State::Sent)
    }
}

fn last_chunk(buffer: &mut Vec<u8>, trailers: Option<&HeaderMap>) {
    buffer.extend_from_slice(b"0\r\n");
    for (name, value) in trailers.into_iter().flatten() {
        buffer.extend_from_slice(name.as_ref());
        end_line(buffer, value.as_bytes());
    }
    buffer.extend_from_slice(b"\r\n");
}

#[inline]
fn end_line(buffer: &mut Vec<u8>, value: &[u8]) {
    buffer.extend_from_slice(b": ");
    buffer.extend_from_slice(value);
    buffer.extend_from_slice(b"\r\n");
}
