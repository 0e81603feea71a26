//! The handles of the kubelet's parts, for the pod workers and the node's loops. Each part keeps its
//! state behind its own methods.

use std::sync::{Arc, OnceLock};

use k8s_openapi::api::core::v1::{Node, Pod, Service};
use kontiki_api::Object;
use kontiki_base::tasks::Tasks;
use kontiki_client::{Client, EventRecorder, Informer, ListOptions, ObjectKey, Store};
use kontiki_kubelet_core::{
    NodeHandle, StatusTrigger, environment::fields::Allocatable, locks::Locks,
    references::ReferencedObjects, spec::mirror_of, tokens::Tokens,
};
use kontiki_kubelet_devices::{DeviceManager, dra::ClaimManager};

use crate::{
    fencing::{self, Fencing},
    images::{GcPolicy, ImageManager, archives},
    node::{
        allocation::WaitingPods, containers::Containers, folder::FolderMount,
        host_ports::HostPorts, machine::Machine, pinning::Pinning, pressure::Signal,
        state::NodeState,
    },
    options::{Options, Watched},
    pod::{runtime::PodRuntime, workers::Workers},
    resources::{
        hierarchy::{Driver, Hierarchy},
        huge_pages,
    },
    runtime::Runtime,
    volumes::{self, VolumeManager},
};

pub struct Context {
    pub(crate) options: Options,
    pub(crate) machine: Machine,
    pub(crate) node: NodeHandle,
    pub(crate) state: NodeState,
    pub(crate) cache: ApiCache,
    pub(crate) runtime: Runtime,
    pub(crate) pod_runtime: Box<dyn PodRuntime>,
    pub(crate) workers: Arc<Workers>,
    pub(crate) containers: Containers,
    /// Lets only one container of a sandbox be created or started at a time, by the sandbox's id.
    pub(crate) sandbox_locks: Locks,
    pub(crate) host_ports: HostPorts,
    pub(crate) images: Arc<ImageManager>,
    pub(crate) volumes: Arc<VolumeManager>,
    pub(crate) fencing: Arc<Fencing>,
    pub(crate) devices: Arc<DeviceManager>,
    pub(crate) claims: Arc<ClaimManager>,
    pub(crate) pinning: Pinning,
    pub(crate) waiting_pods: WaitingPods,
    pub(crate) folder_mount: FolderMount,
    /// The cgroup driver, which is chosen when containerd starts and before any pod is handled.
    pub(crate) cgroup_driver: OnceLock<Driver>,
}

/// Cached API objects, which stay available while no server is reachable.
pub(crate) struct ApiCache {
    pub(crate) services: Store<Service>,
    /// A cache that holds only this node's Node object.
    pub(crate) nodes: Store<Node>,
    /// The pods of this node, including mirror pods.
    pub(crate) pods: Store<Pod>,
    pub(crate) references: Arc<ReferencedObjects>,
    pub(crate) tokens: Arc<Tokens>,
}

impl ApiCache {
    fn start(
        NodeHandle { name, client, tasks, .. }: &NodeHandle,
        watched: Option<Watched>,
    ) -> ApiCache {
        let own = |field: &str| ListOptions::default().fields(&format!("{field}={name}"));
        let Watched { services, nodes, pods, config_map_versions } =
            watched.unwrap_or_else(|| Watched {
                config_map_versions: Store::new(),
                services: Informer::start(client.clone(), ListOptions::default(), tasks),
                pods: Informer::start(client.clone(), own("spec.nodeName"), tasks),
                nodes: Informer::start(client.clone(), own("metadata.name"), tasks),
            });
        ApiCache {
            services,
            nodes,
            pods,
            references: Arc::new(ReferencedObjects::new(
                client.clone(),
                tasks.child(),
                config_map_versions,
            )),
            tokens: Arc::new(Tokens::new(client.clone())),
        }
    }

    /// The mirror pod of a static pod.
    pub(crate) fn mirror(&self, pod: &Pod) -> Option<Arc<Pod>> {
        let mirror = self.pods.get(&ObjectKey::from_object(pod))?;
        (mirror_of(&mirror) == Some(pod.uid())).then_some(mirror)
    }
}

impl Context {
    /// Starts the informers, and restores the state of each part from the data directory.
    pub(crate) fn open(
        options: Options,
        client: Client,
        runtime: Runtime,
        pod_runtime: Box<dyn PodRuntime>,
        tasks: &Tasks,
    ) -> Context {
        let workers = Arc::new(Workers::default());
        let node = NodeHandle {
            name: options.node_name.clone(),
            recorder: EventRecorder::start(client.clone(), "kubelet", &options.node_name, tasks),
            client,
            tasks: tasks.clone(),
            workers: workers.clone(),
            status: StatusTrigger::default(),
        };
        let cache = ApiCache::start(&node, options.watched.clone());
        let data_dir = &options.data_dir;
        let paths = options.paths();
        // The next step creates this entry. As a link, it leads nowhere after a boot.
        let is_new = paths.pods().symlink_metadata().is_err();
        let (folder_mount, plugin_root) = FolderMount::prepare(&options);
        let machine = Machine::read(data_dir);
        let devices = DeviceManager::open(plugin_root.join("device-plugins"), node.clone());
        let gc = GcPolicy {
            high_threshold_percent: options.image_gc_high_threshold_percent,
            low_threshold_percent: options.image_gc_low_threshold_percent,
            minimum_age: options.image_minimum_gc_age,
            maximum_age: options.image_maximum_gc_age,
        };
        let images = ImageManager::open(
            &options.images,
            gc,
            archive_options(&options),
            data_dir,
            node.clone(),
            runtime.clone(),
            cache.tokens.clone(),
        );
        volumes::set_reserve(disk_reserve(&options, &DISK_SPACE));
        let volumes = VolumeManager::open(
            volumes::Options {
                paths: paths.clone(),
                plugin_root,
                boot_id: machine.boot_id.clone(),
                node_addresses: options.node_addresses.clone(),
                allocatable: allocatable(&options, &machine),
                stats_period: options.volume_stats_agg_period,
                reserve_copy_ports: options.pod_network.copy_port_reservation(),
            },
            node.clone(),
            cache.nodes.clone(),
            runtime.clone(),
            cache.references.clone(),
            cache.tokens.clone(),
        );
        let volumes = Arc::new(volumes);
        let guard = fencing::state_directory(&options.run_dir, data_dir);
        let deadlines = options.fencing_deadlines.clone();
        Context {
            state: NodeState::new(node.status.clone(), is_new),
            containers: Containers::default(),
            sandbox_locks: Locks::default(),
            host_ports: HostPorts::default(),
            images: Arc::new(images),
            fencing: Arc::new(Fencing::open(guard, deadlines, node.clone(), volumes.clone())),
            volumes,
            devices: Arc::new(devices),
            claims: Arc::new(ClaimManager::open(paths.resource_claims(), node.clone())),
            pinning: Pinning::open(&options),
            waiting_pods: WaitingPods::default(),
            folder_mount,
            cgroup_driver: OnceLock::new(),
            pod_runtime,
            options,
            machine,
            node,
            cache,
            runtime,
            workers,
        }
    }

    pub(crate) fn cgroups(&self) -> Hierarchy {
        let driver = self.cgroup_driver.get().copied().unwrap_or_default();
        Hierarchy::new(driver, &self.options.cgroup_root)
    }

    pub(crate) fn allocatable(&self) -> Allocatable {
        allocatable(&self.options, &self.machine)
    }
}

const DISK_SPACE: [Signal; 2] = [Signal::NodeFsAvailable, Signal::ImageFsAvailable];

/// Maps the capacity of a disk to the highest threshold, hard or soft, of these signals.
pub(super) fn disk_reserve(options: &Options, signals: &[Signal]) -> volumes::Reserve {
    let soft = options.eviction_soft.iter().map(|soft| soft.threshold);
    let mut thresholds = Vec::from_iter(soft.chain(options.eviction_hard.iter().copied()));
    thresholds.retain(|threshold| signals.contains(&threshold.signal));
    Box::new(move |capacity| {
        thresholds.iter().map(|threshold| threshold.amount(capacity)).max().unwrap_or(0)
    })
}

fn archive_options(options: &Options) -> archives::Options {
    archives::Options {
        directory: options.image_archive_dir.clone(),
        records_file: options.data_dir.join("image-archives.json"),
        reserve: disk_reserve(options, &DISK_SPACE),
    }
}

fn allocatable(options: &Options, machine: &Machine) -> Allocatable {
    let huge_pages = huge_pages::host_pools().values().sum();
    machine.allocatable(options.reserved(), &options.eviction_hard, huge_pages)
}
