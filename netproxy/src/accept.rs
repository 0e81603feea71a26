//! Accepts connections and retries after errors.

use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};

/// The delay after a failed accept. Without a free file descriptor the next one would fail
/// immediately.
const RETRY_DELAY: Duration = Duration::from_millis(50);

pub(crate) async fn accept(listener: &TcpListener) -> TcpStream {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => return stream,
            Err(error) => {
                tracing::debug!("cannot accept a connection: {error}");
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }
}
