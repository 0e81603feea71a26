//! Request bodies, and draining what a handler did not read of them.
//!
//! An HTTP/1.1 connection can only be reused once the body of its last request was read. When a
//! handler responds early, a short remainder is read here and discarded, as Go's servers do. With a
//! long one the response has `Connection: close`.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use http::{HeaderValue, Response, header};
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use parking_lot::Mutex;
use tokio::time::timeout;

/// Reading a longer remainder costs more than a new connection.
const DRAIN_BYTES_MAX: usize = 256 << 10;
/// How long reading the remainder may take.
const DRAIN_MAX: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub struct RequestBody {
    /// `None` once it has been read.
    unread: Option<Incoming>,
    /// Whether the handler has begun to read it.
    is_started: bool,
    /// Where the remainder goes when the handler drops the body.
    remainder: Option<Arc<Remainder>>,
}

type Remainder = Mutex<Option<Unread>>;

struct Unread {
    body: Incoming,
    is_started: bool,
}

impl std::fmt::Debug for Unread {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Unread").finish_non_exhaustive()
    }
}

impl RequestBody {
    /// A body whose remainder needs no draining, as in HTTP/2.
    pub(super) fn new(body: Incoming) -> RequestBody {
        RequestBody { unread: Some(body), is_started: false, remainder: None }
    }

    /// A body, and the handle that drains it after the handler has responded.
    pub(super) fn with_drain(body: Incoming) -> (RequestBody, Drain) {
        let remainder = (!body.is_end_stream()).then(Arc::default);
        let body =
            RequestBody { unread: Some(body), is_started: false, remainder: remainder.clone() };
        (body, Drain(remainder))
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        if let (Some(remainder), Some(body)) = (self.remainder.take(), self.unread.take()) {
            *remainder.lock() = Some(Unread { body, is_started: self.is_started });
        }
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        self.is_started = true;
        let Some(body) = &mut self.unread else { return Poll::Ready(None) };
        let frame = Pin::new(body).poll_frame(cx);
        if matches!(frame, Poll::Ready(None | Some(Err(_)))) {
            self.unread = None;
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.unread.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.unread.as_ref().map_or_else(|| SizeHint::with_exact(0), Body::size_hint)
    }
}

/// Reads what a handler has left of a request's body.
pub(super) struct Drain(Option<Arc<Remainder>>);

impl Drain {
    /// Reads and discards the remainder, or adds `Connection: close` to the response.
    /// `expects_continue` says that the client sends the body only after `100 Continue`.
    pub(super) async fn finish<B>(self, expects_continue: bool, response: &mut Response<B>) {
        let Some(unread) = self.0.and_then(|remainder| remainder.lock().take()) else { return };
        let never_sent = expects_continue && !unread.is_started;
        if never_sent || !read_to_end(unread.body).await {
            let close = HeaderValue::from_static("close");
            response.headers_mut().insert(header::CONNECTION, close);
        }
    }
}

/// Returns false if the body is too long, too slow or broken.
async fn read_to_end(mut body: Incoming) -> bool {
    let reading = async {
        let mut remaining = DRAIN_BYTES_MAX;
        while !body.is_end_stream() {
            match body.frame().await {
                None => break,
                Some(Ok(frame)) => {
                    let bytes = frame.data_ref().map_or(0, Bytes::len);
                    let Some(left) = remaining.checked_sub(bytes) else { return false };
                    remaining = left;
                }
                Some(Err(_)) => return false,
            }
        }
        true
    };
    timeout(DRAIN_MAX, reading).await.unwrap_or(false)
}
