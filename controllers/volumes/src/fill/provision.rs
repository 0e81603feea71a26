//! Creates the volume of a claim that has a data source.

use anyhow::{Context as _, Result, bail, ensure};
use k8s_openapi::api::{
    core::v1::{Node, PersistentVolumeClaim},
    storage::v1::StorageClass,
};
use kontiki_api::{
    Object,
    local_volumes::{PROVISIONER, SELECTED_NODE, volume_name},
    quantity::Quantity,
    replicated_volumes,
};
use kontiki_client::Client;
use kontiki_transfer::state::Source;

use crate::{
    claims::{Claims, DataSource},
    objects::{self, BLOCK, annotation, image_size, volume_mode},
    snapshots::api::{Content, Snapshot},
    writes::Write,
};

/// The finalizer that protects a source claim until its clone is filled. Waiting for the clone to
/// be bound is not enough, because binding comes first.
pub(super) const CLONE_FINALIZER: &str = "kontiki.dev/clone-source";

/// Creates the volume for a claim. Returns `false` if another write came first.
pub(super) async fn provision(
    client: &Client,
    claims: &Claims,
    claim: &PersistentVolumeClaim,
) -> Result<bool> {
    let class = annotation(claim, "volume.beta.kubernetes.io/storage-class")
        .or_else(|| claim.spec.as_ref()?.storage_class_name.as_deref());
    let class: StorageClass = client.get("", class.unwrap_or_default()).await?;
    // The class is checked again, because users can write the annotation that hands a claim over.
    let is_replicated = class.provisioner == replicated_volumes::PROVISIONER;
    let is_own = class.provisioner == PROVISIONER || is_replicated;
    ensure!(is_own, "the StorageClass {} is not local", class.name());
    let node: Node = client.get("", annotation(claim, SELECTED_NODE).unwrap_or_default()).await?;
    let source = match DataSource::from_claim(claim).context("the claim has no data source")? {
        DataSource::Snapshot(name) => from_snapshot(client, claim, name).await?,
        DataSource::Claim(name) => {
            let original = client.find::<PersistentVolumeClaim>(claim.namespace(), name).await?;
            let original = original.with_context(|| format!("the claim {name} does not exist"))?;
            let Some(volume) = claims.bound_volume(&original) else {
                bail!("the claim {name} is not bound to a local volume");
            };
            check_fit(claim, Some(volume_mode(&volume)), image_size(&volume))?;
            if let Some(write) = Write::add_finalizers(&original, &[CLONE_FINALIZER]) {
                ensure!(!original.is_deleting(), "the claim {name} is being deleted");
                if !write.send(client).await? {
                    return Ok(false);
                }
            }
            Source::Volume(volume.name().to_owned())
        }
    };
    let policy = class.reclaim_policy.as_deref().unwrap_or("Delete");
    let mut volume = objects::new_volume(&volume_name(claim.uid()), claim, &node, policy, &source)?;
    if is_replicated {
        objects::ask_for_replication(&mut volume, kontiki_replication::OF_CLONE);
    }
    Ok(Write::create(&volume).send(client).await?)
}

async fn from_snapshot(
    client: &Client,
    claim: &PersistentVolumeClaim,
    name: &str,
) -> Result<Source> {
    let snapshot = client.find::<Snapshot>(claim.namespace(), name).await?;
    let snapshot = snapshot.with_context(|| format!("the VolumeSnapshot {name} does not exist"))?;
    // A VolumeSnapshot can name any content, even one that belongs to another namespace.
    let content = client.find::<Content>("", &snapshot.content()).await?;
    let Some(content) =
        content.filter(|content| content.is_bound_to(&snapshot) && content.is_ready())
    else {
        bail!("the VolumeSnapshot {name} is not ready");
    };
    ensure!(
        content.is_ours(),
        "the VolumeSnapshot {name} needs a StorageClass of the driver {}",
        content.spec["driver"]
    );
    ensure!(!content.is_deleting(), "the content of the VolumeSnapshot {name} is being deleted");
    let size = content.status["restoreSize"].as_u64().unwrap_or_default();
    check_fit(claim, content.spec["sourceVolumeMode"].as_str(), size)?;
    let (node, name) = content.file()?;
    Ok(Source::Snapshot { node: node.to_owned(), name: name.to_owned() })
}

/// Checks that the source fits the claim. The volume mode must not change, or the kernel would
/// mount whatever a pod has written to a block device.
fn check_fit(claim: &PersistentVolumeClaim, mode: Option<&str>, size: u64) -> Result<()> {
    let spec = claim.spec.as_ref().context("the claim has no spec")?;
    let wanted = spec.volume_mode.as_deref().unwrap_or("Filesystem");
    if let Some(mode) = mode {
        ensure!(mode == wanted, "the volumeMode is {wanted}. Use {mode}, as the data source does");
    }
    let requested = spec.resources.as_ref().and_then(|all| all.requests.as_ref()?.get("storage"));
    let requested = requested.and_then(|text| Quantity::parse(&text.0).ok()).unwrap_or_default();
    let requested = u64::try_from(requested.units())?.next_multiple_of(BLOCK);
    let needed = Quantity::from_bytes(i64::try_from(size)?);
    ensure!(
        requested >= size,
        "the claim is smaller than its data source. Request {needed} or more"
    );
    Ok(())
}
