//! Upgraded connections: counted, limited, and closed when the server stops.
//!
//! [`Streams::run`] takes over a connection that has switched protocols. The request has its
//! response by then; the connection is served by a task of its own until one side closes it, it is
//! idle for [`IDLE_MAX`] (the kubelet has the same limit, which ends translated streams), or the
//! server stops.

pub mod exec;
pub mod exec_translator;
pub mod port_forward_tunnel;
pub mod spdy;
pub mod upgrade;
mod upgraded;
pub mod websocket;
pub mod websocket_response;

use std::{future::Future, sync::Arc, time::Duration};

use kontiki_api::Status;
use kontiki_base::tasks::{TaskKind, Tasks};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::{metrics, request_context::RequestContext};

const STREAM: TaskKind = TaskKind::logged("stream");
/// Most upgraded connections at a time. Each has two sockets and two small buffers.
const STREAMS_MAX: usize = 4_000;
/// Idle time after which a connection is closed: the kubelet's limit.
pub const IDLE_MAX: Duration = Duration::from_secs(4 * 3600);

/// The upgraded connections of one server.
pub struct Streams {
    tasks: Tasks,
    permits: Arc<Semaphore>,
}

/// A permit for one upgraded connection, counted as a long-running request while it is held.
pub struct StreamPermit {
    _permit: OwnedSemaphorePermit,
    labels: [String; 7],
}

impl Drop for StreamPermit {
    fn drop(&mut self) {
        metrics::LONG_RUNNING.with_label_values(&self.labels).dec();
    }
}

impl Streams {
    pub fn new(tasks: &Tasks) -> Streams {
        Streams { tasks: tasks.child(), permits: Arc::new(Semaphore::new(STREAMS_MAX)) }
    }

    pub fn count(&self) -> usize {
        STREAMS_MAX - self.permits.available_permits()
    }

    /// Takes a permit; 429 if there are too many connections.
    pub fn acquire(&self, context: &RequestContext) -> Result<StreamPermit, Status> {
        let permit = self.permits.clone().try_acquire_owned().map_err(|_| {
            Status::too_many_requests("Too many requests, please try again later.", 1)
        })?;
        let info = &context.info;
        let labels = [
            context.parts.method.as_str(),
            &info.group,
            &info.version,
            &info.resource,
            &info.subresource,
            info.scope(),
            "apiserver",
        ]
        .map(str::to_owned);
        metrics::LONG_RUNNING.with_label_values(&labels).inc();
        Ok(StreamPermit { _permit: permit, labels })
    }

    /// Serves an upgraded connection.
    pub fn run(&self, permit: StreamPermit, stream: impl Future<Output = ()> + Send + 'static) {
        let stop = self.tasks.shutdown();
        self.tasks.spawn_infallible(STREAM, async move {
            let _permit = permit;
            tokio::select! { biased;
                () = stop.cancelled() => {}
                () = stream => {}
            }
        });
    }
}
