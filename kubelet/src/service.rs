//! Starts all parts of the kubelet.

use std::{sync::Arc, time::Duration};

use futures::future::BoxFuture;
use kontiki_base::tasks::{TaskKind, Tasks};
use kontiki_client::Client;
use kontiki_kubelet_core::plugin_registration;
use kontiki_kubelet_devices::{DevicePluginHandler, dra};
use tokio::{sync::Notify, time::timeout};

use crate::{
    node::{
        context::Context, eviction, folder, host_ports, housekeeping, lease, log_rotation,
        oom_watcher, pinning, registration, runtime_startup, shutdown, work,
    },
    options::Options,
    pod::{
        hollow_runtime::HollowRuntime,
        runtime::{MachineRuntime, PodRuntime},
    },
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
        let context = self.open(Box::new(MachineRuntime), &own);
        server::start(&context, &own).await?;
        tokio::select! { biased;
            () = shutdown.cancelled() => {}
            () = Box::pin(start_loops(&context, &own)) => shutdown.cancelled().await,
        }
        own.stop().await;
        Ok(())
    }

    /// Runs the kubelet of a hollow agent, for benchmarks of servers. Its containers exist only in
    /// memory, and it has neither an HTTPS server nor the loops that look after a machine.
    pub async fn run_hollow(self, tasks: &Tasks) {
        let own = tasks.child();
        let context = self.open(Box::new(HollowRuntime::default()), &own);
        start_api_loops(&context, &own);
        context.state.set_runtime_ready();
        start_node_status(&context, &own);
        sources::api::follow(&context);
        tasks.shutdown().cancelled().await;
        own.stop().await;
    }

    fn open(self, pod_runtime: Box<dyn PodRuntime>, tasks: &Tasks) -> Arc<Context> {
        let runtime = Runtime::new(&runtime_startup::socket(&self.options));
        Arc::new(Context::open(self.options, self.client, runtime, pod_runtime, tasks))
    }
}

type StartLoop = fn(Arc<Context>) -> BoxFuture<'static, ()>;

fn spawn_permanent(context: &Arc<Context>, tasks: &Tasks, name: &'static str, start: StartLoop) {
    tasks.spawn_permanent(name, context.clone(), move |context, _| start(context));
}

/// Starts the loops that do not need the container runtime. The returned `Notify` fires once the
/// CSINode exists.
fn start_api_loops(context: &Arc<Context>, tasks: &Tasks) -> Arc<Notify> {
    let run = |name, start: StartLoop| spawn_permanent(context, tasks, name, start);
    run("node lease", |context| {
        Box::pin(lease::renew_periodically(context.clone(), context.cache.nodes.clone()))
    });
    run("local volumes", |context| Box::pin(context.volumes.clone().sync_local_volumes()));
    let csi_node_exists = Arc::new(Notify::new());
    let input = (context.volumes.clone(), csi_node_exists.clone());
    tasks.spawn_permanent("CSINode", input, |(volumes, exists), tasks| {
        volumes.sync_csi_node(exists, tasks)
    });
    run("ResourceSlices", |context| Box::pin(context.claims.clone().remove_abandoned_slices()));
    csi_node_exists
}

fn start_node_status(context: &Arc<Context>, tasks: &Tasks) {
    tasks.spawn_permanent("node status", context.clone(), |context, tasks| {
        let nodes = context.cache.nodes.scoped(&tasks);
        registration::sync_periodically(context, nodes)
    });
}

/// Starts the background tasks: those that report the node at once, those that handle pods once
/// containerd is up.
async fn start_loops(context: &Arc<Context>, tasks: &Tasks) {
    let run = |name, start: StartLoop| spawn_permanent(context, tasks, name, start);
    // These loops return when they are done, or at once if their feature is off.
    let run_if_enabled = |name, start: StartLoop| {
        let context = context.clone();
        let attempts = tasks.run_until_finished(name, move || start(context.clone()));
        tasks.spawn_infallible(TaskKind::vital(name), attempts);
    };
    let csi_node_exists = start_api_loops(context, tasks);
    run_if_enabled("fencing deadline", |context| {
        Box::pin(context.fencing.clone().follow_deadlines())
    });
    run_if_enabled("replicated volumes", |context| {
        Box::pin(context.volumes.clone().sync_replicated_volumes())
    });
    run_if_enabled("room for copies", |context| {
        Box::pin(context.volumes.clone().measure_room_for_copies())
    });
    run("fenced pods", |context| Box::pin(context.fencing.clone().sync_periodically()));
    run("device plugins", |context| Box::pin(context.devices.clone().serve_registration()));
    run("pod resources", |context| Box::pin(pod_resources::serve(context)));
    // This loop is not restarted: a second run would find the plugins already registered, and miss
    // plugins that have gone.
    tasks.spawn_loop(
        TaskKind::vital("plugin registration"),
        register_plugins(context.clone(), csi_node_exists),
    );
    context.options.work.runtime.begin();
    let mut startup = Box::pin(runtime_startup::start_runtime(context, tasks));
    let is_ready = timeout(RUNTIME_START_TIMEOUT, &mut startup).await.is_ok();
    if is_ready {
        context.state.set_runtime_ready();
    }
    start_node_status(context, tasks);
    if !is_ready {
        startup.await;
        context.state.set_runtime_ready();
    }
    context.fencing.set_cgroups(context.cgroups());
    context.volumes.set_cgroups(context.cgroups());
    folder::stop_cut_off_pods(context).await;
    // Static pods have to be known before orphaned pods are removed.
    let manifests = StaticPods::open(context).await;
    sources::api::follow(context);
    if let Some(files) = manifests {
        let files = Arc::new(tokio::sync::Mutex::new(files));
        tasks.spawn_permanent("static pods", files, |files, _| async move {
            files.lock().await.sync_periodically().await;
        });
    }
    run("runtime checks", |context| Box::pin(work::check_runtime_periodically(context)));
    run_if_enabled("first pod reports", |context| Box::pin(work::confirm_pod_reports(context)));
    run("runtime events", |context| Box::pin(housekeeping::dispatch_runtime_events(context)));
    run_if_enabled("host ports", |context| Box::pin(host_ports::follow(context)));
    run("out of memory", |context| Box::pin(oom_watcher::follow(context)));
    run("pod housekeeping", |context| Box::pin(housekeeping::resync_periodically(context)));
    run_if_enabled("kubelet folder", |context| Box::pin(folder::report_loss(context)));
    run("log rotation", |context| Box::pin(log_rotation::follow(context)));
    run("container counts", |context| {
        Box::pin(housekeeping::count_containers_periodically(context))
    });
    run("images", |context| Box::pin(context.images.clone().collect_periodically()));
    run("image archives", |context| Box::pin(context.images.archives.clone().follow()));
    run_if_enabled("pinning", |context| Box::pin(pinning::follow(context)));
    run("evictions", |context| Box::pin(eviction::monitor(context)));
    run("volume expansion", |context| Box::pin(context.volumes.clone().expand_periodically()));
    run_if_enabled("node shutdown", |context| Box::pin(shutdown::follow(context)));
    run("volume usage", |context| Box::pin(context.volumes.clone().measure_periodically()));
}

/// Registers plugins once the CSINode exists, because drivers add entries to it and to the Node.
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
