//! Devices that pods claim (dynamic resource allocation). The scheduler has allocated them; drivers
//! on this node prepare them.
//!
//! ```text
//! plugins_registry/DRIVER-reg.sock   a driver registers                  -> registration, drivers
//! plugins/DRIVER/dra.sock            NodePrepareResources, before the sandbox  <- preparation
//!                                    NodeUnprepareResources, after the last container
//!                                    NodeWatchResources, health of devices     -> health
//! ```
//!
//! What is prepared is in a file, so that the next kubelet can undo it. A pod's phase becomes final
//! only after that, because others may get its devices then.

mod claims;
mod drivers;
mod error;
mod health;
mod manager;
mod preparation;
mod references;
mod registration;
mod slices;

pub use error::Error;
pub use manager::ClaimManager;
pub use registration::DraHandler;
