//! The pods of a volume, and the volumes of a pod.

use kontiki_api::Object;

use crate::cluster_cache::{CachedPod, ClusterCache, Key, PersistentVolume};

/// Returns the volume of each of a pod's claims.
pub(super) fn volumes_of<'a>(
    cache: &'a ClusterCache,
    pod: &'a CachedPod,
) -> impl Iterator<Item = Option<&'a PersistentVolume>> {
    pod.claims.iter().map(|used| {
        let claim = cache.persistent_volume_claims.get(&Key::new(pod.namespace(), &*used.name))?;
        cache.persistent_volumes.get(&Key::new("", claim.volume_name())).map(|volume| &**volume)
    })
}

/// Returns the pods that use a volume and have not ended.
pub(super) fn pods_of<'a>(
    cache: &'a ClusterCache,
    volume: &'a PersistentVolume,
) -> impl Iterator<Item = &'a CachedPod> {
    let claim = volume.claim_ref().map(|claim| claim.key());
    let keys = claim.into_iter().flat_map(|claim| cache.volume_index.pods_of_claim(&claim));
    let named = keys.filter_map(|key| cache.pods.get(key)).map(|pod| &**pod);
    // A retained volume still names its former claim, whose name may be another claim's by now.
    named.filter(|pod| {
        !pod.is_terminal()
            && volumes_of(cache, pod).flatten().any(|own| own.name() == volume.name())
    })
}
