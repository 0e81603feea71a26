//! The thread on which a server keeps its tunnels, so that requests cannot delay heartbeats.

use std::{
    io::{self, Cursor},
    sync::{Arc, LazyLock},
};

use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use kontiki_base::{https::Stream, tasks::Tasks};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite},
    runtime::{Builder, Runtime},
};

static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
    let mut builder = Builder::new_multi_thread();
    builder.worker_threads(1).thread_name("agents").enable_all();
    builder.build().expect("a starting server can make a thread")
});

/// Returns a child of `tasks` that runs on the thread of the tunnels. Its tasks must never block.
pub fn beside_tunnels(tasks: &Tasks) -> Tasks {
    tasks.child_on(Arc::new(RUNTIME.handle().clone()))
}

/// Takes a connection over from the runtime of requests, which would otherwise still have to notice
/// each packet.
pub(super) fn adopt(agent: Upgraded) -> io::Result<impl AsyncRead + AsyncWrite + Send + Unpin> {
    let parts = agent.downcast::<TokioIo<Stream>>();
    let parts = parts.map_err(|_| io::Error::other("it is no connection of HTTP/1.1"))?;
    let mut stream = parts.io.into_inner();
    stream.move_to_current_runtime()?;
    let (reader, writer) = tokio::io::split(stream);
    Ok(tokio::io::join(Cursor::new(parts.read_buf).chain(reader), writer))
}
