//! Tests of reading keys before their entries are applied.

use openraft::testing::log_id;

use super::*;
use crate::{
    command::{Envelope, Identity},
    mvcc::{Overlay, view::Memory},
    raft_types::TypeConfig,
    types::{Compare, Delete, KeyRange, MemberId, Op, Put, Txn},
};

/// Creates a state with slow reads, in which the keys `a` and `b` have records of size `bytes`.
fn prefetches(bytes: usize) -> (tempfile::TempDir, Prefetches) {
    let directory = tempfile::tempdir().unwrap();
    let (state, ..) = crate::state::open(directory.path()).unwrap();
    let write = |key: u8| ((Space::Current, vec![key]), Some(vec![key; bytes].into()));
    state.db().write(b"ab".map(write)).unwrap();
    let times = Arc::new(ReadTimes::default());
    while !times.are_slow() {
        times.count(true);
    }
    (directory, Prefetches::new(state, times))
}

fn entry(index: u64, txn: Txn) -> Entry {
    let identity = Identity { member: MemberId(1), boot: 1, sequence: index, oldest_pending: 0 };
    let proposal = Proposal::new(&Envelope { identity, command: Command::Txn(txn) });
    Entry { log_id: log_id::<TypeConfig>(1, 1, index), payload: EntryPayload::Normal(proposal) }
}

fn puts(keys: &str) -> Txn {
    Txn::from_ops(keys.bytes().map(|key| Op::Put(Put::new(vec![key], "value"))).collect::<Vec<_>>())
}

fn writes(key: &str) -> Writes {
    let below = Memory::default();
    let mut overlay = Overlay::new(&below);
    overlay.remove(Space::Current, key.into());
    overlay.into_writes()
}

/// The keys that are prefetched for the entries up to an index, in order.
async fn keys(prefetches: &mut Prefetches, last_index: u64) -> String {
    let mut keys: Vec<Bytes> = prefetches.take(last_index).await.unwrap().into_keys().collect();
    keys.sort();
    String::from_utf8(keys.concat()).unwrap()
}

#[tokio::test]
async fn compared_and_written_keys_get_their_record_or_none() {
    let (_directory, mut prefetches) = prefetches(2);
    let txn = Txn {
        compares: vec![Compare::absent("a")],
        success: vec![Op::Delete(Delete::new(KeyRange::key("b")))],
        failure: vec![Op::Txn(puts("c").into())],
        fence: None,
    };
    prefetches.prefetcher().start(&[entry(0, txn)]);
    let prefetched = prefetches.take(0).await.unwrap();
    let records = [b"a", b"b", b"c"].map(|key| prefetched[&key[..]].record.clone());
    assert_eq!(records, [Some("aa".into()), Some("bb".into()), None]);
}

#[tokio::test]
async fn keys_that_may_have_changed_since_their_read_are_left_out() {
    let cases: [(&[&str], &str); 4] =
        [(&[], "ab"), (&["a"], "b"), (&["c"], "ab"), (&["a", "c"], "")];
    for (batches, expected) in cases {
        let (_directory, mut prefetches) = prefetches(1);
        prefetches.prefetcher().start(&[entry(9, puts("ab"))]);
        for (index, key) in (0..).zip(batches) {
            assert_eq!(keys(&mut prefetches, index).await, "", "the job is for a later entry");
            prefetches.record(index..index + 1, &writes(key));
        }
        assert_eq!(keys(&mut prefetches, 9).await, expected, "after {batches:?}");
    }
}

#[tokio::test]
async fn reads_are_not_used_after_unknown_writes() {
    for is_snapshot in [true, false] {
        let (_directory, mut prefetches) = prefetches(1);
        let prefetcher = prefetches.prefetcher();
        prefetcher.start(&[entry(9, puts("ab"))]);
        if is_snapshot {
            prefetches.reset(9);
        } else {
            while prefetcher.times.are_slow() {
                prefetcher.times.count(false);
            }
            prefetches.record(0..9, &writes("a"));
        }
        assert_eq!(keys(&mut prefetches, 9).await, "", "snapshot: {is_snapshot}");
    }
}

#[tokio::test]
async fn jobs_and_their_bytes_are_bounded() {
    let (_directory, mut prefetches) = prefetches(BYTES_PER_JOB_MAX);
    for index in 0..JOBS_MAX as u64 {
        prefetches.prefetcher().start(&[entry(index, puts("ab"))]);
    }
    prefetches.prefetcher().start(&[entry(99, puts("c"))]);
    assert_eq!(keys(&mut prefetches, 99).await, "a");
}

#[tokio::test]
async fn directory_can_be_opened_again_when_prefetches_have_ended() {
    let (directory, prefetches) = prefetches(1);
    let prefetcher = prefetches.prefetcher();
    prefetcher.start(&[entry(0, puts(&"ab".repeat(20_000)))]);
    prefetcher.state.prefetches_ended().await;
    drop((prefetches, prefetcher));
    crate::state::open(directory.path()).unwrap();
}
