//! Volumes of CSI drivers: programs that bring storage of their own to the node.
//!
//! ```text
//! plugins_registry/DRIVER-reg.sock   a driver registers      -> drivers, node_info (CSINode)
//! plugins/DRIVER/csi.sock            its node service        <- node_client
//! ```
//!
//! [`Csi`] is the type of volumes. `vol_data.json` next to each volume says what has to be undone,
//! also after a restart. Paths and file are those of Kubernetes, because drivers and their tools look
//! at them.

mod context;
pub(crate) mod drivers;
mod error;
mod expansion;
pub(crate) mod limit;
pub(crate) mod node_client;
mod node_info;
mod plugin;
pub(crate) mod policy;
mod publishing;
mod registration;
pub(crate) mod root;
mod selinux;
mod staging;
mod volume;
mod volume_data;

pub(crate) use drivers::Drivers;
pub(crate) use plugin::Csi;
pub use registration::CsiHandler;
