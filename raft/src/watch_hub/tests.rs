//! Tests of the delivery of changes to watches.

use std::{
    collections::{BTreeMap, VecDeque},
    pin::pin,
    sync::atomic::{AtomicUsize, Ordering},
    task::{Context, Wake},
};

use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::*;
use crate::types::{KeyValue, LeaseId, WatchEvent};

/// So small that everything overflows often.
const SMALL: Capacity = Capacity {
    inline_matches: 2,
    queue_bytes: 8_000,
    deliveries: 6,
    delivery_bytes: 4_000,
    recent: 8,
    recent_bytes: 4_000,
};

fn change(revision: u64, keys: &[&str]) -> WatchBatch {
    let revision = Revision(revision);
    let event = |key: &&str| {
        let (deleted, key) = match key.strip_prefix('-') {
            Some(key) => (true, key),
            None => (false, *key),
        };
        let kv = KeyValue {
            key: key.to_owned().into(),
            value: "v".into(),
            create_revision: revision,
            mod_revision: revision,
            version: 1,
            lease: LeaseId(0),
        };
        let kind = if deleted { WatchEventKind::Delete } else { WatchEventKind::Put };
        WatchEvent { kind, kv, previous: None }
    };
    WatchBatch { revision, events: keys.iter().map(event).collect() }
}

fn filter(range: KeyRange) -> WatchFilter {
    WatchFilter { range, puts: true, deletes: true }
}

/// `TAG:key,key@revision` per delivery.
fn render(delivery: &Delivery) -> String {
    match delivery {
        Delivery::Changes { tag, batch, selection } => {
            let keys: Vec<_> = selection
                .events(batch)
                .map(|shared| String::from_utf8_lossy(&shared.event.kv.key).into_owned())
                .collect();
            format!("{tag}:{}@{}", keys.join(","), batch.revision)
        }
        Delivery::Synced { tag } => format!("{tag} synced"),
        Delivery::Unsynced { tag } => format!("{tag} unsynced"),
        Delivery::Progress(revision) => format!("progress {revision}"),
    }
}

fn taken(inbox: &Inbox) -> Vec<String> {
    let mut deliveries = VecDeque::new();
    inbox.take(&mut deliveries).unwrap();
    deliveries.iter().map(render).collect()
}

#[test]
fn watch_gets_the_matching_events_of_a_transaction_in_one_batch() {
    let hub = WatchHub::new(Revision(1));
    let inbox = hub.inbox();
    let prefix = filter(KeyRange::prefix("a"));
    let deletes = WatchFilter { puts: false, ..filter(KeyRange::prefix("")) };
    let subscriptions = [
        hub.subscribe(&inbox, 1, &prefix, Revision(2)),
        hub.subscribe(&inbox, 2, &deletes, Revision(2)),
        hub.subscribe(&inbox, 3, &filter(KeyRange::key("b")), Revision(4)),
    ];
    assert!(subscriptions.iter().all(|subscription| matches!(subscription, Ok(Some(_)))));
    hub.publish(vec![change(2, &["a1", "b", "-a2", "c"])], Revision(2));
    hub.publish(vec![change(3, &["b"]), change(4, &["b", "-b2"])], Revision(4));
    hub.dispatch();
    // Watches of one reader may get the same revision in any order.
    let mut seen = taken(&inbox);
    seen.sort_by_key(|delivery| delivery.split_once('@').map(|(_, at)| at.to_owned()));
    seen[3..5].sort();
    seen[5..].sort();
    let expected = ["1 synced", "2 synced", "3 synced", "1:a1,a2@2", "2:a2@2", "2:b2@4", "3:b@4"];
    assert_eq!(seen, expected);
}

#[test]
fn slow_reader_is_unsynced_without_affecting_others() {
    let hub = WatchHub::with_capacity(Revision(1), SMALL);
    let (slow, other) = (hub.inbox(), hub.inbox());
    let _slow = hub.subscribe(&slow, 1, &filter(KeyRange::prefix("a")), Revision(2)).unwrap();
    let _other = hub.subscribe(&other, 2, &filter(KeyRange::prefix("b")), Revision(2)).unwrap();
    for revision in 2..12 {
        hub.publish(vec![change(revision, &["a"])], Revision(revision));
        hub.dispatch();
    }
    hub.publish(vec![change(12, &["b"])], Revision(12));
    hub.dispatch();
    // Queued changes are still delivered, and one notice follows.
    let expected = ["1 synced", "1:a@2", "1:a@3", "1:a@4", "1:a@5", "1:a@6", "1 unsynced"];
    assert_eq!(taken(&slow), expected);
    assert_eq!(taken(&other), ["2 synced", "2:b@12"]);
    // Revision 4 is only on disk, revision 10 is still in memory.
    let again = filter(KeyRange::prefix("a"));
    assert!(hub.subscribe(&slow, 1, &again, Revision(4)).unwrap().is_none());
    assert!(hub.subscribe(&slow, 1, &again, Revision(10)).unwrap().is_some());
    assert_eq!(taken(&slow), ["1 synced", "1:a@10", "1:a@11"]);
}

#[test]
fn progress_is_delivered_after_the_changes_it_covers() {
    let hub = WatchHub::with_capacity(Revision(1), Capacity { inline_matches: 0, ..CAPACITY });
    let inbox = hub.inbox();
    let _subscription = hub.subscribe(&inbox, 1, &filter(KeyRange::key("a")), Revision(2)).unwrap();
    inbox.request_progress(Revision(1));
    hub.publish(vec![change(2, &["b"])], Revision(2));
    // Applied, not yet dispatched: the response waits.
    inbox.request_progress(Revision(3));
    hub.publish(vec![change(3, &["a"])], Revision(3));
    hub.dispatch();
    assert_eq!(taken(&inbox), ["1 synced", "progress 1", "1:a@3", "progress 3"]);
}

#[test]
fn only_few_watches_are_dispatched_to_by_the_publisher() {
    let hub = WatchHub::with_capacity(Revision(1), Capacity { inline_matches: 2, ..CAPACITY });
    let inbox = hub.inbox();
    let subscribe =
        |tag| hub.subscribe(&inbox, tag, &filter(KeyRange::key("a")), Revision(2)).unwrap();
    let _one = subscribe(1);
    hub.publish(vec![change(2, &["a"]), change(3, &["a"])], Revision(3));
    assert_eq!(taken(&inbox), ["1 synced", "1:a@2", "1:a@3"]);
    let many = [subscribe(2), subscribe(3)];
    taken(&inbox);
    hub.publish(vec![change(4, &["a"])], Revision(4));
    assert!(taken(&inbox).is_empty());
    drop(many);
    // Older changes that were not dispatched yet go first.
    hub.publish(vec![change(5, &["a"])], Revision(5));
    assert_eq!(taken(&inbox), ["1:a@4", "1:a@5"]);
}

#[derive(Default)]
struct Wakes(AtomicUsize);

impl Wake for Wakes {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

#[test]
fn reader_is_woken_once_per_batch_and_not_for_other_keys() {
    let hub = WatchHub::new(Revision(1));
    let inbox = hub.inbox();
    let _subscription = hub.subscribe(&inbox, 1, &filter(KeyRange::key("a")), Revision(2)).unwrap();
    assert_eq!(taken(&inbox), ["1 synced"]);
    let wakes = Arc::new(Wakes::default());
    let waker = wakes.clone().into();
    let mut ready = pin!(inbox.ready());
    let mut poll = || ready.as_mut().poll(&mut Context::from_waker(&waker));
    assert!(poll().is_pending());
    hub.publish(vec![change(2, &["b"])], Revision(2));
    hub.dispatch();
    assert_eq!(wakes.0.load(Ordering::Relaxed), 0);
    hub.publish(vec![change(3, &["a"]), change(4, &["a"])], Revision(4));
    hub.dispatch();
    assert_eq!(wakes.0.load(Ordering::Relaxed), 1);
    assert!(poll().is_ready());
}

#[test]
fn closing_delivers_published_changes_and_ends_all_watches() {
    let hub = WatchHub::new(Revision(1));
    let inbox = hub.inbox();
    let _subscription = hub.subscribe(&inbox, 1, &filter(KeyRange::key("a")), Revision(2)).unwrap();
    hub.publish(vec![change(2, &["a"])], Revision(2));
    hub.close();
    assert_eq!(taken(&inbox), ["1 synced", "1:a@2"]);
    assert_eq!(inbox.take(&mut VecDeque::new()), Err(Closed));
    let late = hub.inbox();
    assert_eq!(late.take(&mut VecDeque::new()), Err(Closed));
    assert!(hub.subscribe(&late, 1, &filter(KeyRange::key("a")), Revision(2)).is_err());
}

/// A reader with several watches, as a stream of the etcd API has them.
struct Reader {
    inbox: Inbox,
    watches: BTreeMap<u64, TestWatch>,
}

struct TestWatch {
    filter: WatchFilter,
    from: u64,
    next: u64,
    synced: bool,
    subscription: Option<Subscription>,
    seen: Vec<(u64, Vec<String>)>,
}

fn selected(filter: &WatchFilter, batch: &WatchBatch) -> Vec<String> {
    let events = batch.events.iter();
    events
        .filter(|e| filter.accepts(e.kind) && filter.range.contains(&e.kv.key))
        .map(|e| String::from_utf8(e.kv.key.to_vec()).unwrap())
        .collect()
}

impl TestWatch {
    /// The changes that it should have seen before `end`.
    fn expected(&self, disk: &[WatchBatch], end: u64) -> Vec<(u64, Vec<String>)> {
        disk.iter()
            .filter(|batch| (self.from..end).contains(&batch.revision.0))
            .map(|batch| (batch.revision.0, selected(&self.filter, batch)))
            .filter(|(_, keys)| !keys.is_empty())
            .collect()
    }
}

impl Reader {
    fn read(&mut self, disk: &[WatchBatch]) {
        let mut deliveries = VecDeque::new();
        self.inbox.take(&mut deliveries).unwrap();
        for delivery in deliveries {
            match delivery {
                Delivery::Synced { tag } => self.watches.get_mut(&tag).unwrap().synced = true,
                Delivery::Unsynced { tag } => {
                    let watch = self.watches.get_mut(&tag).unwrap();
                    (watch.synced, watch.subscription) = (false, None);
                }
                Delivery::Changes { tag, batch, selection } => {
                    let watch = self.watches.get_mut(&tag).unwrap();
                    assert!(watch.synced && batch.revision.0 >= watch.next);
                    watch.next = batch.revision.0 + 1;
                    let keys = selection
                        .events(&batch)
                        .map(|shared| String::from_utf8(shared.event.kv.key.to_vec()).unwrap());
                    watch.seen.push((batch.revision.0, keys.collect()));
                }
                Delivery::Progress(revision) => {
                    for watch in self.watches.values().filter(|watch| watch.synced) {
                        assert_eq!(watch.seen, watch.expected(disk, revision.0 + 1));
                    }
                }
            }
        }
    }

    /// Syncs watches, or reads one revision from disk for each that cannot be synced yet.
    fn sync(&mut self, hub: &WatchHub, disk: &[WatchBatch]) {
        for (tag, watch) in &mut self.watches {
            if watch.subscription.is_some() {
                continue;
            }
            let subscription =
                hub.subscribe(&self.inbox, *tag, &watch.filter, Revision(watch.next));
            watch.subscription = subscription.unwrap();
            if watch.subscription.is_none() {
                let batch = disk.iter().find(|batch| batch.revision.0 == watch.next).unwrap();
                let keys = selected(&watch.filter, batch);
                if !keys.is_empty() {
                    watch.seen.push((watch.next, keys));
                }
                watch.next += 1;
            }
        }
    }
}

const KEYS: [&str; 8] = ["a", "a1", "a2", "b", "-a1", "-b", "c", "c1"];

fn random_filter(rng: &mut StdRng) -> WatchFilter {
    let range = match rng.random_range(0..4) {
        0 => KeyRange::key("a1"),
        1 => KeyRange::prefix("a"),
        2 => KeyRange::prefix(""),
        _ => KeyRange { start: "b".into(), end: None },
    };
    let kinds = rng.random_range(0..6);
    WatchFilter { range, puts: kinds != 0, deletes: kinds != 1 }
}

#[test]
fn events_are_delivered_once_in_order_and_whole_under_overflow() {
    for seed in 0..60 {
        let mut rng = StdRng::seed_from_u64(seed);
        let hub = WatchHub::with_capacity(Revision(1), SMALL);
        let mut disk: Vec<WatchBatch> = Vec::new();
        let mut readers: Vec<Reader> =
            (0..3).map(|_| Reader { inbox: hub.inbox(), watches: BTreeMap::new() }).collect();
        let mut tag = 0;
        for _ in 0..600 {
            let now = disk.len() as u64 + 1;
            let reader = rng.random_range(0..readers.len());
            match rng.random_range(0..20) {
                0..6 => {
                    let batches: Vec<WatchBatch> = (1..=rng.random_range(1..4))
                        .map(|ahead| {
                            let count = rng.random_range(1..4);
                            let at = rng.random_range(0..KEYS.len() - count);
                            change(now + ahead, &KEYS[at..at + count])
                        })
                        .collect();
                    disk.extend(batches.iter().cloned());
                    hub.publish(batches, Revision(disk.len() as u64 + 1));
                }
                6 if rng.random_bool(0.1) => hub.resync(Revision(now)),
                6..9 => {
                    hub.dispatch();
                }
                9 if readers[reader].watches.len() < 5 => {
                    tag += 1;
                    let from = rng.random_range(2..now + 4);
                    let filter = random_filter(&mut rng);
                    let (next, seen) = (from, Vec::new());
                    let watch =
                        TestWatch { filter, from, next, synced: false, subscription: None, seen };
                    readers[reader].watches.insert(tag, watch);
                }
                10 => readers[reader].inbox.request_progress(Revision(now)),
                11..14 => readers[reader].sync(&hub, &disk),
                _ => readers[reader].read(&disk),
            }
        }
        hub.dispatch();
        let end = disk.len() as u64 + 2;
        for reader in &mut readers {
            for _ in 0..2 * end {
                reader.read(&disk);
                reader.sync(&hub, &disk);
            }
            reader.read(&disk);
            for watch in reader.watches.values() {
                assert!(watch.synced, "seed {seed}");
                assert_eq!(watch.seen, watch.expected(&disk, end), "seed {seed}");
            }
        }
    }
}
