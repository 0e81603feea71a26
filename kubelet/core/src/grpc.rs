//! gRPC services on Unix sockets.

mod authority;

use std::{error::Error as _, fs, io, os::unix::fs::DirBuilderExt, path::Path, time::Duration};

use futures::TryStreamExt;
use hyper_util::rt::TokioIo;
use tokio::{
    net::{UnixListener, UnixStream},
    time::{sleep, timeout},
};
use tokio_stream::wrappers::UnixListenerStream;
use tonic::{
    Code, Response, Status,
    transport::{Channel, Endpoint, Uri, server::Router},
};

use self::authority::LocalConnection;

/// How long to wait after a socket could not be served.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// A connection to the service that listens on `socket`. It is made when it is first used, and again
/// after it was lost.
pub fn connect(socket: &Path) -> Channel {
    let socket = socket.to_owned();
    let connector = tower::service_fn(move |_: Uri| {
        let socket = socket.clone();
        async move { UnixStream::connect(socket).await.map(TokioIo::new) }
    });
    Endpoint::from_static("http://localhost").connect_with_connector_lazy(connector)
}

/// Serves on a socket until the task is stopped, in place of an earlier kubelet.
pub async fn serve(socket: &Path, services: impl Fn() -> Router) {
    loop {
        if let Err(error) = try_serve(socket, services()).await {
            tracing::warn!("cannot serve {}: {error}", socket.display());
        }
        sleep(RETRY_DELAY).await;
    }
}

async fn try_serve(socket: &Path, services: Router) -> io::Result<()> {
    if let Some(directory) = socket.parent() {
        fs::DirBuilder::new().recursive(true).mode(0o750).create(directory)?;
    }
    match fs::remove_file(socket) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let incoming =
        UnixListenerStream::new(UnixListener::bind(socket)?).map_ok(LocalConnection::new);
    services.serve_with_incoming(incoming).await.map_err(io::Error::other)
}

/// Waits for the response to a call, but not longer than `limit`.
pub async fn within<T>(
    limit: Duration,
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, Status> {
    let outcome = timeout(limit, call).await.unwrap_or_else(|_| {
        Err(Status::deadline_exceeded(format!("no response within {} s", limit.as_secs())))
    });
    outcome.map(Response::into_inner).map_err(|status| match status.code() {
        // Only local errors have a source. In that case the peer did not reject the call, and may
        // have done part of the work.
        Code::Unknown | Code::Internal if status.source().is_some() => {
            Status::unavailable(status.message())
        }
        _ => status,
    })
}

/// Formats a failed call as grpc-go does, which is the format that users know from events.
pub fn describe(status: &Status) -> String {
    format!("rpc error: code = {} desc = {}", code_name(status.code()), status.message())
}

/// The name of a status code, as in Go.
pub fn code_name(code: Code) -> &'static str {
    match code {
        Code::Ok => "OK",
        Code::Cancelled => "Canceled",
        Code::Unknown => "Unknown",
        Code::InvalidArgument => "InvalidArgument",
        Code::DeadlineExceeded => "DeadlineExceeded",
        Code::NotFound => "NotFound",
        Code::AlreadyExists => "AlreadyExists",
        Code::PermissionDenied => "PermissionDenied",
        Code::ResourceExhausted => "ResourceExhausted",
        Code::FailedPrecondition => "FailedPrecondition",
        Code::Aborted => "Aborted",
        Code::OutOfRange => "OutOfRange",
        Code::Unimplemented => "Unimplemented",
        Code::Internal => "Internal",
        Code::Unavailable => "Unavailable",
        Code::DataLoss => "DataLoss",
        Code::Unauthenticated => "Unauthenticated",
    }
}

/// A failed call. Its message appears in Events, and is formatted as in Go's gRPC library.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{}", describe(.0))]
pub struct CallError(pub Status);

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn broken_connection_is_no_refusal() {
        let broken = Status::from_error(Box::new(io::Error::other("transport error")));
        let refused = Status::unknown("no such disk");
        for (status, code) in [(broken, Code::Unavailable), (refused, Code::Unknown)] {
            let outcome = within::<()>(Duration::from_secs(1), async { Err(status) }).await;
            assert_eq!(outcome.unwrap_err().code(), code);
        }
    }
}
