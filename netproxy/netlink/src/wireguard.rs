//! Configures a WireGuard device. Only peers that differ are written, so the others lose no packet.

mod device;
mod kernel;
mod userspace;

use std::time::SystemTime;

pub use self::device::{Config, Key, Peer};
use crate::{Error, link::Link};

/// Gives a device these settings and exactly these peers.
pub fn configure(link: &Link, config: &Config) -> Result<(), Error> {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    if link.kind.as_deref() == Some("wireguard") {
        kernel::configure(link, config, now)
    } else {
        userspace::configure(link, config, now)
    }
}
