//! Copies bytes between two connections in both directions.
//!
//! There is one buffer for each direction, so a side that reads slowly slows down only the other
//! side. Copying ends when either side has closed and the bytes under way are delivered, when both
//! were idle for too long, or when the future is dropped.

use std::{
    io,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::TcpStream,
    time::{Instant, sleep_until, timeout},
};

/// Size of the buffer of one direction.
const BUFFER_BYTES: usize = 16 << 10;
/// How long the second direction may go on once the first has ended: enough to deliver bytes under
/// way, and for the peer to close.
const LINGER: Duration = Duration::from_secs(5);
/// Interval of TCP keep-alive probes, as in Go's servers.
const PROBE_AFTER: Duration = Duration::from_secs(15);
/// Unanswered probes until the connection is closed.
const PROBES_MAX: u32 = 4;

/// Why copying ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ended {
    /// The first connection ended.
    First,
    /// The second connection ended.
    Second,
    /// Both connections were idle for too long.
    Idle,
}

/// When bytes were last copied.
struct Activity {
    start: Instant,
    last_ms: AtomicU64,
}

impl Activity {
    fn new() -> Activity {
        Activity { start: Instant::now(), last_ms: AtomicU64::new(0) }
    }

    fn note(&self) {
        let elapsed = u64::try_from(self.start.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.last_ms.store(elapsed, Ordering::Relaxed);
    }

    /// Returns when nothing was copied for this long.
    async fn idle(&self, limit: Duration) {
        loop {
            let last = self.last_ms.load(Ordering::Relaxed);
            sleep_until(self.start + Duration::from_millis(last) + limit).await;
            if self.last_ms.load(Ordering::Relaxed) == last {
                return;
            }
        }
    }
}

/// Copies between two connections until one closes or both were idle for `idle_max`.
pub async fn splice<A, B>(first: A, second: B, idle_max: Duration) -> Ended
where
    A: AsyncRead + AsyncWrite,
    B: AsyncRead + AsyncWrite,
{
    let activity = Activity::new();
    let (first_read, first_write) = tokio::io::split(first);
    let (second_read, second_write) = tokio::io::split(second);
    let mut forward = Box::pin(pump(first_read, second_write, &activity));
    let mut backward = Box::pin(pump(second_read, first_write, &activity));
    // An error ends a direction as a close does.
    tokio::select! { biased;
        _ = &mut backward => {
            let _ = timeout(LINGER, forward).await;
            Ended::Second
        }
        _ = &mut forward => {
            let _ = timeout(LINGER, backward).await;
            Ended::First
        }
        () = activity.idle(idle_max) => Ended::Idle,
    }
}

async fn pump<R, W>(mut from: R, mut to: W, activity: &Activity) -> io::Result<()>
where
    R: AsyncRead + Unpin,
    W: AsyncWrite + Unpin,
{
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        let count = from.read(&mut buffer).await?;
        if count == 0 {
            return to.shutdown().await;
        }
        activity.note();
        to.write_all(&buffer[..count]).await?;
        // TLS buffers what the socket did not accept.
        to.flush().await?;
        activity.note();
    }
}

/// Sets TCP keep-alive, which detects peers that are gone without closing the connection.
pub fn keep_alive(stream: &TcpStream) -> io::Result<()> {
    let socket = socket2::SockRef::from(stream);
    let probes = socket2::TcpKeepalive::new()
        .with_time(PROBE_AFTER)
        .with_interval(PROBE_AFTER)
        .with_retries(PROBES_MAX);
    socket.set_tcp_keepalive(&probes)?;
    // Keep-alive does not apply while sent bytes are unacknowledged.
    socket.set_tcp_user_timeout(Some(PROBE_AFTER * (PROBES_MAX + 1)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::duplex;

    const LONG: Duration = Duration::from_secs(3600);

    #[tokio::test(start_paused = true)]
    async fn bytes_and_the_close_are_copied_both_ways() {
        let (mut client, near) = duplex(64);
        let (far, mut server) = duplex(64);
        let talk = async {
            client.write_all(b"question").await.unwrap();
            let mut received = [0; 8];
            server.read_exact(&mut received).await.unwrap();
            assert_eq!(&received, b"question");
            server.write_all(b"answer").await.unwrap();
            server.shutdown().await.unwrap();
            let mut received = String::new();
            client.read_to_string(&mut received).await.unwrap();
            drop(client);
            received
        };
        let (ended, received) = tokio::join!(splice(near, far, LONG), talk);
        assert_eq!((ended, received.as_str()), (Ended::Second, "answer"));
    }

    #[tokio::test(start_paused = true)]
    async fn slow_reader_slows_down_the_writer() {
        let (mut client, near) = duplex(64);
        let (far, mut server) = duplex(64);
        let copying = splice(near, far, LONG);
        let flood = async {
            let mut sent = 0_usize;
            while timeout(Duration::from_secs(1), client.write_all(&[7; 1024])).await.is_ok() {
                sent += 1024;
            }
            sent
        };
        let mut copying = Box::pin(copying);
        let sent = tokio::select! { biased;
            sent = flood => sent,
            _ = &mut copying => panic!("both connections are open"),
        };
        assert!(sent <= 1024, "{sent} bytes went nowhere");
        let mut received = vec![0; 128];
        tokio::select! { biased;
            outcome = server.read_exact(&mut received) => assert_eq!(outcome.unwrap(), 128),
            _ = &mut copying => panic!("both connections are open"),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn idle_connections_and_half_closed_ones_end() {
        let (_client, near) = duplex(64);
        let (far, mut server) = duplex(64);
        assert_eq!(splice(near, far, Duration::from_secs(60)).await, Ended::Idle);
        assert_eq!(server.read(&mut [0; 1]).await.unwrap(), 0);

        let (client, near) = duplex(64);
        let (far, server) = duplex(64);
        drop(server);
        let start = Instant::now();
        assert_eq!(splice(near, far, LONG).await, Ended::Second);
        assert_eq!(start.elapsed(), LINGER);
        drop(client);
    }
}
