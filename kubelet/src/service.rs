//! Starts all parts of the kubelet.

use std::{sync::Arc, time::Duration};

use kontiki_base::{
    CancellationToken,
    tasks::{TaskKind, Tasks},
};
use kontiki_client::Client;
use kontiki_kubelet_core::plugin_registration;
use kontiki_kubelet_devices::{DevicePluginHandler, dra};
use tokio::{sync::Notify, time::timeout};

use crate::{
    node::{
        context::Context, eviction, host_ports, housekeeping, lease, log_rotation, oom_watcher,
        pinning, registration, runtime_startup, shutdown,
    },
    options::Options,
    pod_resources,
    runtime::Runtime,
    server,
    sources::{self, files::StaticPods},
    volumes::CsiHandler,
};

/// Why a kubelet cannot start. Without containerd it starts all the same, and reports its node as
/// not ready.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The HTTPS server cannot listen.
    #[error(transparent)]
    Server(#[from] server::Error),
}

/// How long containerd may take to start before the node is reported as not ready. A restarted
/// agent finds a running containerd at once, so its node stays ready.
const RUNTIME_START_TIMEOUT: Duration = Duration::from_secs(10);

pub struct Service {
    options: Options,
    client: Client,
}

impl Service {
    /// A kubelet with these options, which reaches the API server through `client`.
    pub fn new(options: Options, client: Client) -> Service {
        Service { options, client }
    }

    /// Runs until the tasks are cancelled. Containers and a private containerd keep running.
    pub async fn run(self, tasks: &Tasks) -> Result<(), Error> {
        let shutdown = tasks.shutdown();
        let own = tasks.child();
        let runtime = Runtime::new(&runtime_startup::socket(&self.options));
        let context = Arc::new(Context::open(self.options, self.client, runtime, &own));
        if context.hollow.is_none() {
            server::start(&context, &own).await?;
        }
        tokio::select! { biased;
            () = shutdown.cancelled() => {}
            () = Box::pin(start_loops(&context, &own)) => shutdown.cancelled().await,
        }
        own.stop().await;
        Ok(())
    }
}

/// Starts the background tasks: those that report the node at once, those that handle pods once
/// containerd is up.
async fn start_loops(context: &Arc<Context>, tasks: &Tasks) {
    let nodes = &context.cache.nodes;

    let shutdown = tasks.shutdown();
    let run = |name: &'static str, work: futures::future::BoxFuture<'static, ()>| {
        tasks.spawn_infallible(TaskKind::logged(name), run_until_shutdown(shutdown.clone(), work));
    };
    run("node lease", Box::pin(lease::renew_periodically(context.clone(), nodes.clone())));
    run("local volumes", Box::pin(context.volumes.clone().sync_local_volumes()));
    let status = registration::sync_periodically(context.clone(), nodes.clone());
    let csi_node_exists = Arc::new(Notify::new());
    run("CSINode", Box::pin(context.volumes.clone().sync_csi_node(csi_node_exists.clone())));
    run("ResourceSlices", Box::pin(context.claims.clone().remove_abandoned_slices()));
    if context.hollow.is_some() {
        // All other loops look after the machine.
        context.state.set_runtime_ready();
        run("node status", Box::pin(status));
        return sources::api::follow(context);
    }
    run("fencing deadline", Box::pin(context.fencing.clone().follow_deadlines()));
    run("fenced pods", Box::pin(context.fencing.clone().sync_periodically()));
    run("device plugins", Box::pin(context.devices.clone().serve_registration()));
    run("pod resources", Box::pin(pod_resources::serve(context.clone())));
    run("plugin registration", Box::pin(register_plugins(context.clone(), csi_node_exists)));
    let mut startup = Box::pin(runtime_startup::start_runtime(context, tasks));
    let is_ready = timeout(RUNTIME_START_TIMEOUT, &mut startup).await.is_ok();
    if is_ready {
        context.state.set_runtime_ready();
    }
    run("node status", Box::pin(status));
    if !is_ready {
        startup.await;
        context.state.set_runtime_ready();
    }
    context.fencing.set_cgroups(context.cgroups());
    context.volumes.set_cgroups(context.cgroups());
    // Static pods have to be known before orphaned pods are removed.
    let manifests = StaticPods::open(context).await;
    sources::api::follow(context);
    if let Some(files) = manifests {
        run("static pods", Box::pin(files.sync_periodically()));
    }
    run("runtime events", Box::pin(housekeeping::dispatch_runtime_events(context.clone())));
    run("host ports", Box::pin(host_ports::follow(context.clone())));
    run("out of memory", Box::pin(oom_watcher::follow(context.clone())));
    run("pod housekeeping", Box::pin(housekeeping::resync_periodically(context.clone())));
    run("log rotation", Box::pin(log_rotation::follow(context.clone())));
    run("container counts", Box::pin(housekeeping::count_containers_periodically(context.clone())));
    run("images", Box::pin(context.images.clone().collect_periodically()));
    run("image archives", Box::pin(context.images.archives.clone().follow()));
    run("pinning", Box::pin(pinning::follow(context.clone())));
    run("evictions", Box::pin(eviction::monitor(context.clone())));
    run("volume expansion", Box::pin(context.volumes.clone().expand_periodically()));
    run("node shutdown", Box::pin(shutdown::follow(context.clone())));
    run("volume usage", Box::pin(context.volumes.clone().measure_periodically()));
}

/// Registers plugins once the node is, because drivers add to its objects.
async fn register_plugins(context: Arc<Context>, csi_node_exists: Arc<Notify>) {
    csi_node_exists.notified().await;
    let directory = context.volumes.plugin_root().join("plugins_registry");
    let devices = DevicePluginHandler(context.devices.clone());
    let claims = dra::DraHandler(context.claims.clone());
    let csi = CsiHandler::new(context.volumes.clone());
    plugin_registration::follow(
        directory,
        vec![Box::new(csi), Box::new(devices), Box::new(claims)],
    )
    .await;
}

async fn run_until_shutdown(shutdown: CancellationToken, work: impl Future<Output = ()>) {
    tokio::select! { biased;
        () = shutdown.cancelled() => {}
        () = work => {}
    }
}
