//! The samples of all objects, kept from one scrape to the next.

use std::{collections::HashMap, sync::Arc};

use kontiki_json::Value;

use crate::{exposition::Exposition, family::Kind, kinds::KINDS, samples::Samples};

/// An object as a server has it.
pub trait Stored {
    /// Unique among the objects of its kind.
    fn key(&self) -> &str;

    /// Changes whenever the object does.
    fn revision(&self) -> u64;

    fn value(&self) -> Value;
}

/// Samples by the key of their object, with its revision.
type SamplesByKey = HashMap<Box<str>, (u64, Arc<Samples>)>;

/// The samples of the last scrape. A new one has no memory allocated.
#[derive(Default)]
pub struct Cache(Vec<SamplesByKey>);

impl Cache {
    /// The metrics of the objects that `list` returns. Only new and changed ones are decoded.
    pub fn expose<I>(&mut self, mut list: impl FnMut(&Kind) -> I) -> Exposition
    where
        I: IntoIterator<Item: Stored>,
    {
        self.0.resize_with(KINDS.len(), SamplesByKey::new);
        let kinds = KINDS.iter().zip(&mut self.0);
        Exposition::new(kinds.map(|(kind, known)| (*kind, update(kind, known, list(kind)))))
    }
}

fn update(
    kind: &Kind,
    known: &mut SamplesByKey,
    objects: impl IntoIterator<Item: Stored>,
) -> Vec<Arc<Samples>> {
    let mut former = std::mem::replace(known, SamplesByKey::with_capacity(known.len()));
    let samples_of = |object: &dyn Stored| Arc::new(kind.samples(&object.value()));
    let mut all = Vec::with_capacity(former.len());
    for object in objects {
        let (key, samples) = match former.remove_entry(object.key()) {
            Some((key, (revision, samples))) if revision == object.revision() => (key, samples),
            _ => (object.key().into(), samples_of(&object)),
        };
        known.insert(key, (object.revision(), samples.clone()));
        all.push(samples);
    }
    all
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use kontiki_json::json;

    use super::*;

    struct ConfigMap<'a>(String, u64, &'a Cell<usize>);

    impl Stored for ConfigMap<'_> {
        fn key(&self) -> &str {
            &self.0
        }

        fn revision(&self) -> u64 {
            self.1
        }

        fn value(&self) -> Value {
            self.2.set(self.2.get() + 1);
            json!({"metadata": {"name": self.0, "resourceVersion": self.1.to_string()}})
        }
    }

    /// The chunks of a scrape, and how many objects it decoded.
    fn scrape(cache: &mut Cache, objects: &[(String, u64)]) -> (Vec<String>, usize) {
        let decoded = Cell::new(0);
        let exposition = cache.expose(|kind| {
            let objects = objects.iter().filter(|_| kind.resource == "configmaps");
            Vec::from_iter(objects.map(|(name, at)| ConfigMap(name.clone(), *at, &decoded)))
        });
        (exposition.map(|chunk| String::from_utf8(chunk.into()).unwrap()).collect(), decoded.get())
    }

    #[test]
    fn only_changed_objects_are_decoded_and_deleted_ones_disappear() {
        let (mut cache, object) = (Cache::default(), |name: &str, at| (name.to_owned(), at));
        assert_eq!(scrape(&mut cache, &[object("a", 1), object("b", 2), object("c", 3)]).1, 3);
        let (chunks, decoded) = scrape(&mut cache, &[object("a", 1), object("c", 4)]);
        assert_eq!(decoded, 1);
        expect_test::expect![[r#"
            # HELP kube_configmap_info 1, with fields of the object as labels.
            # TYPE kube_configmap_info gauge
            kube_configmap_info{configmap="a"} 1
            kube_configmap_info{configmap="c"} 1
            # HELP kube_configmap_metadata_resource_version The object's metadata.resourceVersion.
            # TYPE kube_configmap_metadata_resource_version gauge
            kube_configmap_metadata_resource_version{configmap="a"} 1
            kube_configmap_metadata_resource_version{configmap="c"} 4
        "#]]
        .assert_eq(&chunks.concat());
    }

    #[test]
    fn many_objects_come_in_small_chunks() {
        let objects: Vec<_> = (0..5000).map(|number| (format!("map-{number}"), number)).collect();
        let (chunks, _) = scrape(&mut Cache::default(), &objects);
        assert!(chunks.len() > 5 && chunks.iter().all(|chunk| chunk.len() < 70_000));
        assert_eq!(chunks.concat().lines().count(), 2 * (2 + 5000));
    }
}
