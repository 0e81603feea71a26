//! Takes the devices of replicated volumes down.
//!
//! A writer that has lost its peer holds its writes until its agent answers, and the agent is
//! stopped. Neither its processes nor an unmount would ever end.

use anyhow::{Context, Result};
use kontiki_kubelet::volumes::kill_pods;
use kontiki_kubelet_drbd::{Resource, Status, handler};

use super::layout::Layout;

/// Ends all pods at once if one of them may wait for a held write. Returns whether it did.
pub(super) fn end_held_pods(layout: &Layout) -> Result<bool> {
    let mut is_held = false;
    for (resource, _, status) in writers(layout)? {
        is_held |= status.is_suspended;
        for layers in &resource.layers {
            is_held |= layers.activity()?.has_failed;
        }
    }
    if is_held {
        kill_pods(&layout.pods).context("cannot kill the pods")?;
        drop_disks(layout)?;
    }
    Ok(is_held)
}

/// Lets every access fail, so that no unmount can wait. No pod may be left.
pub(super) fn drop_disks(layout: &Layout) -> Result<()> {
    for (resource, minor, _) in writers(layout)? {
        let dropped = resource.isolate(minor).and_then(|()| resource.drop_disk(minor));
        dropped.with_context(|| format!("cannot stop the device {}", resource.name))?;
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
