//! Which claims a backup covers, and when each was last saved.

use std::collections::BTreeMap;

use anyhow::Result;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kontiki_api::{Object, local_volumes::NODE_LABEL};
use kontiki_base::tasks::Tasks;
use kontiki_client::{Client, Informer, ListOptions, ObjectKey, Store};
use kontiki_transfer::state::{LAST_BACKUP, LAST_VERIFIED, OPT_OUT, PROGRESS};
use kontiki_volumes::objects::{annotation, data_node, is_made, stored};

use crate::runs::ClaimStatus;

pub(super) fn local_volumes() -> ListOptions {
    ListOptions::default().labels(NODE_LABEL)
}

/// The name of a claim's volume, unless the claim opts out.
pub(super) fn wanted_volume(claim: &PersistentVolumeClaim) -> Option<&str> {
    let name = claim.spec.as_ref()?.volume_name.as_deref();
    name.filter(|_| annotation(claim, OPT_OUT) != Some("false"))
}

/// Whether the volume holds the claim's data. A claim can name any volume, so the volume has to
/// name the claim too.
pub(super) fn has_data_of(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> bool {
    let bound = volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref());
    bound.is_some_and(|bound| bound.uid == claim.metadata.uid)
        && data_node(volume).is_some()
        && is_made(volume)
}

/// Returns the claims whose data a backup of volumes would have, as `NAMESPACE/NAME`.
pub(super) async fn with_data(client: &Client) -> Result<Vec<String>> {
    let all = ListOptions::default();
    let volumes = client.list::<PersistentVolume>(&all).await?.items;
    let volumes: BTreeMap<_, _> = volumes.iter().map(|volume| (volume.name(), volume)).collect();
    let mut claims = client.list::<PersistentVolumeClaim>(&all).await?.items;
    claims.retain(|claim| {
        let volume = wanted_volume(claim).and_then(|name| volumes.get(name));
        volume.is_some_and(|volume| has_data_of(volume, claim))
    });
    Ok(claims.iter().map(|claim| format!("{}/{}", claim.namespace(), claim.name())).collect())
}

/// The backup status of claims. Every server tracks it, so that all servers report the same values.
#[derive(Clone)]
pub(super) struct Claims {
    claims: Store<PersistentVolumeClaim>,
    volumes: Store<PersistentVolume>,
}

impl Claims {
    pub(super) fn start(client: &Client, tasks: &Tasks) -> Claims {
        Claims {
            claims: Informer::start(client.clone(), ListOptions::default(), tasks),
            volumes: Informer::start(client.clone(), ListOptions::default(), tasks),
        }
    }

    pub(super) fn statuses(&self) -> Vec<ClaimStatus> {
        let mut all: Vec<_> =
            self.claims.list().iter().filter_map(|claim| self.status(claim)).collect();
        all.sort_by(|a, b| (&a.namespace, &a.claim).cmp(&(&b.namespace, &b.claim)));
        all
    }

    /// Counts the bound claims that have no local or replicated volume and do not opt out.
    pub(super) fn count_uncovered(&self) -> usize {
        let is_local = |name: &str| {
            let volume = self.volumes.get(&ObjectKey::new("", name));
            volume.is_some_and(|volume| data_node(&volume).is_some())
        };
        let is_uncovered = |claim: &PersistentVolumeClaim| {
            let phase = claim.status.as_ref().and_then(|status| status.phase.as_deref());
            phase == Some("Bound") && wanted_volume(claim).is_some_and(|name| !is_local(name))
        };
        self.claims.list().iter().filter(|claim| is_uncovered(claim)).count()
    }

    fn status(&self, claim: &PersistentVolumeClaim) -> Option<ClaimStatus> {
        let volume = self.volumes.get(&ObjectKey::new("", wanted_volume(claim)?))?;
        has_data_of(&volume, claim).then(|| ClaimStatus {
            namespace: claim.namespace().to_owned(),
            claim: claim.name().to_owned(),
            created: volume.metadata.creation_timestamp.as_ref().map(|time| time.0),
            last: stored(&volume, LAST_BACKUP),
            verified: annotation(&*volume, LAST_VERIFIED).and_then(|time| time.parse().ok()),
            activity: stored(&volume, PROGRESS),
        })
    }
}
