//! Records of the images on this node, from which garbage collection selects the unused ones. Pure.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use k8s_cri::v1 as cri;
use tokio::time::Instant;

/// When the images of this node were first detected and last used.
#[derive(Debug, Default)]
pub(super) struct ImageRecords(BTreeMap<String, Record>);

#[derive(Clone, Copy, Debug)]
struct Record {
    first_detected: Instant,
    last_used: Option<Instant>,
    size: u64,
    pinned: bool,
    in_use: bool,
}

/// An image that garbage collection may remove.
pub(super) struct UnusedImage {
    pub(super) id: String,
    pub(super) size: u64,
    /// The time since its last use, or since this process has detected it if it has seen no use.
    pub(super) unused_for: Duration,
}

impl ImageRecords {
    /// Updates the records of the existing images. `used` contains names and ids of images in use,
    /// `pinned_names` names of images that must stay.
    pub(super) fn update(
        &mut self,
        images: &[cri::Image],
        used: &BTreeSet<String>,
        pinned_names: &BTreeSet<String>,
        now: Instant,
    ) {
        self.0.retain(|id, _| images.iter().any(|image| &image.id == id));
        for image in images {
            let matches_any = |names: &BTreeSet<String>| {
                let all = image.repo_tags.iter().chain(&image.repo_digests);
                all.chain([&image.id]).any(|name| names.contains(name))
            };
            let before = self.0.get(&image.id).copied();
            let in_use = matches_any(used);
            let record = Record {
                first_detected: before.map_or(now, |before| before.first_detected),
                last_used: if in_use { Some(now) } else { before.and_then(|one| one.last_used) },
                size: image.size,
                pinned: image.pinned || matches_any(pinned_names),
                in_use,
            };
            self.0.insert(image.id.clone(), record);
        }
    }

    /// The images that can be removed, with their sizes, in order. They are not pinned, not in use,
    /// and old enough that no container is about to start from them.
    pub(super) fn removable(&self, age_min: Duration, now: Instant) -> Vec<UnusedImage> {
        let is_old = |record: &Record| now.duration_since(record.first_detected) >= age_min;
        let mut removable: Vec<_> = self
            .0
            .iter()
            .filter(|(_, record)| !record.in_use && !record.pinned && is_old(record))
            .collect();
        removable.sort_by_key(|(_, record)| {
            (record.last_used, record.first_detected, Reverse(record.size))
        });
        let images = removable.into_iter().map(|(id, record)| UnusedImage {
            id: id.clone(),
            size: record.size,
            unused_for: now.duration_since(record.last_used.unwrap_or(record.first_detected)),
        });
        images.collect()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::LazyLock;

    use super::*;

    fn at(seconds: u64) -> Instant {
        static START: LazyLock<Instant> = LazyLock::new(Instant::now);
        *START + Duration::from_secs(seconds)
    }

    fn image(id: &str, tag: &str) -> cri::Image {
        let (id, repo_tags) = (id.to_owned(), vec![tag.to_owned()]);
        cri::Image { id, repo_tags, size: 10, ..cri::Image::default() }
    }

    #[test]
    fn only_old_unpinned_unused_images_are_removed() {
        let names = |list: &[&str]| list.iter().map(|name| (*name).to_owned()).collect();
        let (none, kept): (BTreeSet<String>, BTreeSet<String>) = (names(&[]), names(&["pause:1"]));
        let mut images = vec![
            image("a", "app:1"),
            image("b", "app:2"),
            image("c", "app:3"),
            image("p", "pause:1"),
        ];
        images.push(cri::Image { pinned: true, ..image("q", "other:1") });
        let mut records = ImageRecords::default();
        records.update(&images, &names(&["a", "app:2"]), &kept, at(0));
        records.update(&images, &names(&["a"]), &kept, at(60));
        records.update(&images, &none, &kept, at(200));
        images.push(image("young", "app:4"));
        records.update(&images, &none, &kept, at(250));
        let removable = |records: &ImageRecords| -> Vec<String> {
            let removable = records.removable(Duration::from_secs(120), at(300));
            removable.into_iter().map(|image| image.id).collect()
        };
        assert_eq!(removable(&records), ["c", "b", "a"]);
        records.update(&images, &names(&["app:3"]), &kept, at(300));
        assert_eq!(removable(&records), ["b", "a"], "one is in use again");
    }

    #[test]
    fn age_counts_from_the_last_use_or_else_from_the_detection() {
        let none = BTreeSet::new();
        let images = [image("idle", "app:1"), image("used", "app:2"), image("new", "app:3")];
        let mut records = ImageRecords::default();
        records.update(&images[..2], &none, &none, at(0));
        records.update(&images[..2], &BTreeSet::from(["app:2".to_owned()]), &none, at(300));
        records.update(&images, &none, &none, at(600));
        let removable = records.removable(Duration::ZERO, at(900));
        let ages = removable.iter().map(|image| (image.id.as_str(), image.unused_for.as_secs()));
        assert_eq!(Vec::from_iter(ages), [("idle", 900), ("new", 300), ("used", 600)]);
    }
}
