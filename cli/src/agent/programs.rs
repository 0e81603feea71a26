//! Unpacks the bundled programs when a worker starts, and chooses between them and the programs
//! installed on the host.

use anyhow::Result;
use kontiki_bundle::Origin;
use kontiki_config::Common;
use kontiki_membership::join::state::DataDirectory;
use kontiki_upgrade::{Process, node_format};

/// Unpacks the bundled programs and selects which programs to use. Call this before other threads
/// start: their child processes would keep the new files open for writing.
pub(crate) fn prepare(config: &mut Common, process: &Process) -> Result<()> {
    let data_dir = &config.data_dir;
    config.may_roll_back = node_format::may_roll_back(data_dir, process);
    // Only root unpacks the bundle. Other users are rejected later, by the preflight check.
    let is_carried = kontiki_bundle::is_carried() && rustix::process::geteuid().is_root();
    let wants_host = config.prefer_host_programs || config.may_roll_back || !is_carried;
    if is_carried {
        let _lock = DataDirectory::open_without_mount_check(data_dir)?;
        if let Err(error) = kontiki_bundle::unpack(data_dir) {
            // A failed unpack is tolerated if other programs exist, so that a worker starts on a
            // full disk. An upgrade on trial fails instead, so that it does not appear to succeed.
            let has_others = config.may_roll_back || kontiki_bundle::is_unpacked(data_dir);
            if !config.prefer_host_programs && (process.is_on_trial() || !has_others) {
                return Err(error);
            }
            tracing::warn!("going on with the programs that are there: {error:#}");
        }
    }
    let wanted = if wants_host { Origin::Host } else { Origin::Bundle };
    match (kontiki_bundle::select(data_dir, wanted), wanted) {
        (Origin::Host, Origin::Bundle) => {
            tracing::info!(
                "pods run with the host's containerd, which stays until the next reboot"
            );
        }
        (Origin::Bundle, Origin::Host) => tracing::info!("pods run with the bundled containerd"),
        _ => {}
    }
    Ok(())
}
