//! Takes the devices of replicated volumes down.
//!
//! A writer that has lost its peer holds its writes until its agent answers, and the agent is
//! stopped. Neither its processes nor an unmount would ever end.

use anyhow::{Context, Result};
use kontiki_kubelet::volumes::kill_pods;
use kontiki_kubelet_drbd::{Resource, Status, handler};

use super::layout::Layout;

/// Lets the errors of failing disks pass, and ends all pods at once if one may wait for a held write.
pub(super) fn end_holds(layout: &Layout) -> Result<()> {
    // DRBD cannot disconnect while an access is held. These copies will never take over, so it does
    // no harm that the peer may acknowledge what they lack.
    for volume in layout.copies() {
        Resource::new(&volume).pass_errors()?;
    }
    if writers(layout)?.iter().any(|(_, _, status)| status.is_suspended) {
        kill_pods(&layout.pods).context("cannot kill the pods")?;
        drop_disks(layout)?;
    }
    Ok(())
}

/// Lets every access fail, so that no unmount can wait. No pod may be left.
pub(super) fn drop_disks(layout: &Layout) -> Result<()> {
    for (resource, minor, _) in writers(layout)? {
        resource
            .drop_disk(minor)
            .with_context(|| format!("cannot stop the device {}", resource.name))?;
    }
    Ok(())
}

/// Removes the devices, which must not be mounted any more.
pub(super) fn remove(layout: &Layout) -> Result<()> {
    for volume in layout.copies() {
        let resource = Resource::new(&volume);
        resource.remove().with_context(|| format!("cannot remove the device of {volume}"))?;
    }
    Ok(handler::uninstall(&std::path::absolute(layout.kubelet().join("drbd-handler"))?)?)
}

fn writers(layout: &Layout) -> Result<Vec<(Resource, u32, Status)>> {
    let mut writers = Vec::new();
    for volume in layout.copies() {
        let resource = Resource::new(&volume);
        let Some(minor) = resource.minor()? else { continue };
        let status = Status::read(minor)?;
        if status.is_primary {
            writers.push((resource, minor, status));
        }
    }
    Ok(writers)
}
