//! Reads the HTTP requests of a connection.
//!
//! Limits: size and time of headers, idle time, and requests of an HTTP/2 connection.

use std::{
    future::Future,
    pin::Pin,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use http::Request;
use hyper::{
    body::Incoming,
    server::conn::{http1, http2},
    service::service_fn,
};
use hyper_util::rt::{TokioIo, TokioTimer};
use kontiki_base::{CancellationToken, linger::Lingering};
use kontiki_routing::Reach;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    time::sleep,
};

use super::small_frames::SmallFrames;
use crate::{
    escaping::{Escaping, Exchange},
    forwarded::Connection,
    metrics::OpenConnection,
    proxy::Proxy,
    unread::RequestExecutor,
    when_woken::when_woken,
};

/// The idle timeout of a connection, which also limits the time to receive a request's headers.
pub(super) const IDLE_MAX: Duration = Duration::from_secs(75);
/// The maximum size of a request's headers.
const HEADER_BYTES_MAX: u32 = 64 << 10;
/// The maximum number of headers in an HTTP/1 request.
const HEADERS_MAX: usize = 250;
/// Requests that an HTTP/2 connection may have at once.
const STREAMS_MAX: u32 = 250;
/// The number of body bytes that a client may send ahead of the pod's reads. The connection's
/// window covers all stream windows, so that an upload to a busy pod cannot stall other uploads.
const STREAM_WINDOW: u32 = 256 << 10;
/// The maximum number of bytes buffered per response.
const UNSENT_BYTES_MAX: usize = 64 << 10;
/// How long a connection stays open for a request that may be on its way when the port is closed.
pub(super) const ARRIVAL_MAX: Duration = Duration::from_millis(400);

pub(super) async fn serve(
    proxy: &Arc<Proxy>,
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    speaks_http2: bool,
    connection: Arc<Connection>,
    shutdown: &CancellationToken,
) {
    let _open = OpenConnection::new();
    let exchange = Arc::<Exchange>::default();
    let service = service_fn(|mut request: Request<Incoming>| {
        exchange.begin(&mut request);
        proxy.clone().handle(request, connection.clone(), Reach::AllHosts)
    });
    let closing = when_woken(shutdown.run_until_cancelled(idle(&connection)));
    if speaks_http2 && let Some(seat) = &connection.seat {
        let (reader, writer) = tokio::io::split(Lingering::new(stream));
        let stream = tokio::io::join(SmallFrames::new(reader, seat.take_more(0)), writer);
        let served = http2::Builder::new(RequestExecutor)
            .timer(TokioTimer::new())
            .max_header_list_size(HEADER_BYTES_MAX)
            .max_concurrent_streams(STREAMS_MAX)
            .keep_alive_interval(IDLE_MAX)
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(2 * STREAMS_MAX * STREAM_WINDOW)
            .max_send_buf_size(UNSENT_BYTES_MAX)
            .serve_connection(TokioIo::new(stream), service);
        serve_until(proxy, Box::pin(served), closing, |served| served.graceful_shutdown()).await;
    } else {
        let stream = Escaping::new(stream, exchange.clone(), connection.spelling.clone());
        let served = http1::Builder::new()
            .title_case_headers(true)
            .max_header_size(HEADER_BYTES_MAX as usize)
            .max_headers(HEADERS_MAX)
            .max_buf_size(HEADER_BYTES_MAX as usize)
            // `idle` enforces this timeout without a timer for each request.
            .header_read_timeout(None)
            // `ClientStream` notices by itself that a client has left.
            .half_close(!connection.tls)
            .serve_connection(TokioIo::new(stream), service)
            .with_upgrades();
        // HTTP/1 can announce a close only in a response, so the connection waits briefly for a
        // request that may already be in transit.
        let closing = async {
            closing.await;
            connection.is_closing.store(true, Relaxed);
            sleep(ARRIVAL_MAX).await;
        };
        serve_until(proxy, Box::pin(served), closing, |served| served.graceful_shutdown()).await;
    }
}

/// Serves a connection. After `closing`, no new requests are accepted and open requests get a
/// limited time.
async fn serve_until<C: Future>(
    proxy: &Proxy,
    mut served: Pin<Box<C>>,
    closing: impl Future,
    close: impl FnOnce(Pin<&mut C>),
) {
    tokio::select! { biased;
        // This comes first, because one poll of the connection may read and answer a whole request.
        _ = closing => close(served.as_mut()),
        _ = served.as_mut() => return,
    }
    tokio::select! { biased;
        _ = served => {}
        () = proxy.closing_time() => {}
    }
}

/// Completes once a connection has had no open request for [`IDLE_MAX`]. A request counts as open
/// only after its head has arrived.
async fn idle(connection: &Connection) {
    const CHECKS: u32 = 5;
    let mut idle_checks = 0;
    while idle_checks < CHECKS {
        let ended = connection.ended.load(Relaxed);
        sleep(IDLE_MAX / CHECKS).await;
        idle_checks = if connection.started.load(Relaxed) == ended { idle_checks + 1 } else { 0 };
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn connections_are_idle_only_without_requests() {
        let connection = Connection::new([0; 4].into(), 80, false, &[]);
        let mut idle = std::pin::pin!(idle(&connection));
        connection.started.fetch_add(1, Relaxed);
        assert!(timeout(IDLE_MAX * 3, idle.as_mut()).await.is_err());
        connection.ended.fetch_add(1, Relaxed);
        assert!(timeout(IDLE_MAX - Duration::from_secs(1), idle.as_mut()).await.is_err());
        assert!(timeout(IDLE_MAX / 4, idle).await.is_ok());
    }
}
