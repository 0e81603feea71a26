//! The node as a whole: the machine ([`machine`]), its Node object ([`status`], pure, and
//! [`registration`]), its Lease ([`lease`]), pods that no longer exist ([`orphaned_pods`]),
//! periodic work for all pods ([`housekeeping`]), OOM kills ([`oom_watcher`]), and the handles that
//! pod workers share ([`context`]).

pub mod allocation;
pub mod cgroup_settings;
pub mod cgroups;
pub mod cloud;
pub(crate) mod cni;
pub mod container_resources;
pub mod containers;
pub mod context;
pub mod eviction;
pub mod folder;
pub(crate) mod host_ports;
pub mod housekeeping;
pub mod lease;
pub mod log_rotation;
pub mod machine;
pub mod oom_watcher;
pub mod orphaned_pods;
pub mod pinning;
pub mod pressure;
pub mod registration;
pub mod resizable;
mod resize_order;
pub mod runtime_startup;
pub mod shutdown;
pub mod state;
pub mod status;
pub(crate) mod work;
