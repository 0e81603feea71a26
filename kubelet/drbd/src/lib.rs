//! One copy of a replicated volume, on disk and in the kernel. This crate decides nothing.
//!
//! ```text
//! Files -> loop device -> mirror -> multipath -> DRBD -> Front -> pods
//!          '------------- Layers -----------'     '- commands, status, calls of the handler
//! ```
//!
//! All functions block, some of them for as long as a disk does. They use the kernel's interfaces
//! and not `drbdsetup` or `dmsetup`: the peers' secret would show in a command line, and a child
//! could still act after its agent has been replaced.

mod commands;
mod error;
mod files;
mod front;
pub mod handler;
pub mod host;
mod layers;
mod loop_device;
mod mapper;
pub mod module;
mod netlink;
mod resource;
mod status;

pub use commands::{Endpoints, Link};
pub use error::Error;
pub use files::{Files, History};
pub use front::{Front, device_path};
pub use layers::{Activity, Layers};
pub use resource::Resource;
pub use status::{Status, device_size, replicated_size};
