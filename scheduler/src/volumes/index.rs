//! Finds volumes for a claim without a walk over all volumes.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use crate::pod::ClaimKey;

type BySize = BTreeMap<i64, BTreeSet<Arc<str>>>;

/// Where a volume is listed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum IndexKey {
    /// It is reserved for a claim or bound to it.
    Reserved(ClaimKey),
    /// Any claim may take it.
    Free {
        class: Arc<str>,
        /// The only host name of nodes that can use it.
        hostname: Option<Arc<str>>,
        /// Its size in bytes.
        size: i64,
    },
}

#[derive(Debug, Default)]
struct FreeVolumes {
    everywhere: BySize,
    by_hostname: HashMap<Arc<str>, BySize>,
}

/// Names of volumes by what they can be used for.
#[derive(Debug, Default)]
pub(super) struct VolumeIndex {
    free: HashMap<Arc<str>, FreeVolumes>,
    reserved: HashMap<ClaimKey, BTreeSet<Arc<str>>>,
}

impl VolumeIndex {
    pub(super) fn add(&mut self, place: IndexKey, name: &Arc<str>) {
        match place {
            IndexKey::Reserved(claim) => {
                self.reserved.entry(claim).or_default().insert(name.clone());
            }
            IndexKey::Free { class, hostname, size } => {
                let free = self.free.entry(class).or_default();
                let by_size = match hostname {
                    None => &mut free.everywhere,
                    Some(hostname) => free.by_hostname.entry(hostname).or_default(),
                };
                by_size.entry(size).or_default().insert(name.clone());
            }
        }
    }

    pub(super) fn remove(&mut self, place: &IndexKey, name: &str) {
        match place {
            IndexKey::Reserved(claim) => {
                let Some(names) = self.reserved.get_mut(claim) else { return };
                names.remove(name);
                if names.is_empty() {
                    self.reserved.remove(claim);
                }
            }
            IndexKey::Free { class, hostname, size } => {
                let Some(free) = self.free.get_mut(class) else { return };
                match hostname {
                    None => remove_from(&mut free.everywhere, *size, name),
                    Some(hostname) => {
                        let Some(by_size) = free.by_hostname.get_mut(hostname) else { return };
                        remove_from(by_size, *size, name);
                        if by_size.is_empty() {
                            free.by_hostname.remove(hostname);
                        }
                    }
                }
                if free.everywhere.is_empty() && free.by_hostname.is_empty() {
                    self.free.remove(class);
                }
            }
        }
    }

    pub(super) fn reserved_for(&self, claim: &ClaimKey) -> impl Iterator<Item = &Arc<str>> {
        self.reserved.get(claim).into_iter().flatten()
    }

    /// The smallest free volume of a class that has at least this size, may be usable on a host, and
    /// is suitable.
    pub(super) fn smallest(
        &self,
        class: &str,
        hostname: Option<&String>,
        size: i64,
        is_suitable: impl Fn(&Arc<str>) -> bool,
    ) -> Option<&Arc<str>> {
        let free = self.free.get(class)?;
        let local = hostname.and_then(|hostname| free.by_hostname.get(hostname.as_str()));
        let lists = [Some(&free.everywhere), local].into_iter().flatten();
        let first = |by_size| volumes_from(by_size, size).find(|(_, name)| is_suitable(name));
        lists.filter_map(first).min().map(|(_, name)| name)
    }
}

/// Volumes of at least this size, the smallest first.
fn volumes_from(by_size: &BySize, size: i64) -> impl Iterator<Item = (i64, &Arc<str>)> {
    let sizes = by_size.range(size..);
    sizes.flat_map(|(size, names)| names.iter().map(move |name| (*size, name)))
}

fn remove_from(by_size: &mut BySize, size: i64, name: &str) {
    let Some(names) = by_size.get_mut(&size) else { return };
    names.remove(name);
    if names.is_empty() {
        by_size.remove(&size);
    }
}
