//! Tests that a member with damaged files either serves all acknowledged writes, or refuses to
//! start and names the file.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use kontiki_base::{errors::error_chain, tasks::Tasks};
use kontiki_raft::{Error, Revision, Start, Store, Timing};
use tokio::time::timeout;

use crate::{
    cluster::{Node, stop, voters},
    lab::{Directory, Lab, all, dump, eventually, put},
};

/// The damage to a file.
#[derive(Clone, Copy, Debug)]
enum Damage {
    /// A flipped bit, at this percentage of the file.
    Flip(usize),
    /// The file is truncated to this percentage.
    Cut(usize),
    /// The last byte is missing.
    CutLast,
    Gone,
}

const DAMAGES: [Damage; 8] = [
    Damage::Flip(0),
    Damage::Flip(30),
    Damage::Flip(60),
    Damage::Flip(99),
    Damage::Cut(0),
    Damage::Cut(50),
    Damage::CutLast,
    Damage::Gone,
];

fn damage(path: &Path, how: Damage) {
    if let Damage::Gone = how {
        return fs::remove_file(path).unwrap();
    }
    let mut bytes = fs::read(path).unwrap();
    let length = bytes.len();
    match how {
        Damage::Flip(percent) => bytes[(length - 1) * percent / 100] ^= 0x10,
        Damage::Cut(percent) => bytes.truncate(length * percent / 100),
        Damage::CutLast => bytes.truncate(length - 1),
        Damage::Gone => unreachable!("it is removed above"),
    }
    fs::write(path, bytes).unwrap();
}

/// A member with tables, write-ahead logs in both databases, and a purged log.
async fn lived(lab: &Lab, directory: &Path) -> (String, (Revision, u64)) {
    for life in 0..3 {
        let store = lab.open("m1", directory, Start::Bootstrap).await;
        for number in 0..40 {
            let padding = "x".repeat(900);
            store.txn(put(&format!("k{number}"), &format!("{life} {padding}"))).await.unwrap();
        }
        if life == 1 {
            store.snapshot_and_purge().await.unwrap();
        }
        if life < 2 {
            store.shutdown().await.unwrap();
            continue;
        }
        let held = (dump(&store, all()).await, store.hash(None).await.unwrap());
        store.shutdown().await.unwrap();
        return held;
    }
    unreachable!("it returns in its last life")
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), &target).unwrap();
        }
    }
}

/// Returns the entries of `directory` whose names begin or end with `kind`, sorted.
fn files(directory: &Path, kind: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_str().unwrap().to_owned();
        if name.starts_with(kind) || name.ends_with(kind) {
            found.push(path);
        }
    }
    found.sort();
    found
}

/// The outcome for a member with a damaged file.
#[derive(Debug, PartialEq, Eq)]
enum Outcome {
    Exact,
    Refused(String),
    Stopped(String),
    Wrong(String),
}

async fn read_everything(store: &Store) -> Result<(String, (Revision, u64)), Error> {
    store.ready().await?;
    store.range(all()).await?;
    Ok((dump(store, all()).await, store.hash(None).await?))
}

async fn outcome(lab: &Lab, directory: &Path, held: &(String, (Revision, u64))) -> Outcome {
    let tasks = Tasks::new();
    let options = lab.options("m1", directory.to_owned(), Start::Bootstrap);
    let store = match Store::open(options, &tasks).await {
        Ok(store) => store,
        Err(error) => return Outcome::Refused(error_chain(&error)),
    };
    let read = tokio::select! { biased;
        () = async { tasks.shutdown().cancelled().await } => None,
        read = timeout(Duration::from_secs(20), read_everything(&store)) => read.ok(),
    };
    let outcome = match read {
        Some(Ok(found)) if found == *held => Outcome::Exact,
        Some(Ok((found, _))) => Outcome::Wrong(found),
        // Reading corrupt data stops the member.
        Some(Err(_)) | None => {
            let stopped = async { tasks.shutdown().cancelled().await };
            match timeout(Duration::from_secs(10), stopped).await {
                Ok(()) => Outcome::Stopped(tasks.failure().unwrap_or_default().to_owned()),
                Err(_) => Outcome::Wrong("it goes on".to_owned()),
            }
        }
    };
    let _ = store.shutdown().await;
    outcome
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_file_is_reported_by_name_or_harmless() {
    let lab = Lab::new();
    let template = Directory::new();
    let held = lived(&lab, template.path()).await;
    let root = template.path();
    let kinds = [
        ("log", ".log"),
        ("log", ".sst"),
        ("log", "MANIFEST-"),
        ("log", "CURRENT"),
        ("log", "SYNCED"),
        ("state/000001", ".sst"),
        ("state/000001", "MANIFEST-"),
        ("state/000001", "CURRENT"),
        ("state", "CURRENT"),
    ];
    let mut found = [0, 0];
    let mut wrong = Vec::new();
    for (directory, kind) in kinds {
        let paths = files(&root.join(directory), kind);
        let path = paths.last().unwrap_or_else(|| panic!("no {kind} in {directory}"));
        let name = path.file_name().unwrap().to_str().unwrap();
        for how in DAMAGES {
            let broken = Directory::new();
            copy(root, broken.path());
            damage(&broken.path().join(directory).join(name), how);
            match outcome(&lab, broken.path(), &held).await {
                Outcome::Exact => found[0] += 1,
                Outcome::Refused(why) | Outcome::Stopped(why) => {
                    found[1] += 1;
                    // A truncated or missing log is detected by the sync mark, or by missing
                    // entries.
                    let named = why.contains(name) || why.contains("had been made durable");
                    if !named || !why.contains("let it join again") {
                        wrong.push(format!("{directory}/{name} {how:?}: {why}"));
                    }
                }
                other => wrong.push(format!("{directory}/{name} {how:?}: {other:?}")),
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert!(found[1] > found[0], "{} went unseen, {} were found", found[0], found[1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn state_older_than_the_purged_log_is_refused() {
    let lab = Lab::new();
    let directory = Directory::new();
    let store = lab.open("m1", directory.path(), Start::Bootstrap).await;
    store.txn(put("a", "1")).await.unwrap();
    store.shutdown().await.unwrap();
    drop(store);
    let old = Directory::new();
    copy(&directory.path().join("state"), old.path());
    let store = lab.open("m1", directory.path(), Start::Bootstrap).await;
    for number in 0..10 {
        store.txn(put("a", &number.to_string())).await.unwrap();
    }
    store.snapshot_and_purge().await.unwrap();
    store.shutdown().await.unwrap();
    drop(store);
    fs::remove_dir_all(directory.path().join("state")).unwrap();
    copy(old.path(), &directory.path().join("state"));
    let options = lab.options("m1", directory.path().to_owned(), Start::Bootstrap);
    let error = error_chain(&Store::open(options, &Tasks::new()).await.err().unwrap());
    assert!(error.contains("the state ends with entry"), "{error}");
    assert!(error.contains("let it join again"), "{error}");
}

/// Starts `count` voters, and sets the last one back to before a write that it has acknowledged.
async fn with_member_set_back(lab: &Lab, count: usize) -> Vec<Node> {
    let mut nodes = vec![Node::start(lab, "m1", Start::Bootstrap).await];
    let leader = nodes[0].store.clone();
    for number in 2..=count {
        let directory = Directory::new();
        let name = format!("m{number}");
        let mut options = lab.options(&name, directory.path().to_owned(), Start::Join);
        // The followers never campaign, because a new leader would have no proof.
        options.timing = Timing {
            election_min: Duration::from_secs(60),
            election_max: Duration::from_secs(90),
            ..options.timing
        };
        let node = Node::reopen((options, directory)).await;
        leader.add_member(node.member()).await.unwrap();
        node.store.ready().await.unwrap();
        eventually("a promotion", async || leader.promote_member(node.store.id()).await.is_ok())
            .await;
        eventually("a voter", async || voters(&node.store) == number).await;
        nodes.push(node);
    }
    let (mut options, directory) = nodes.pop().unwrap().stop().await;
    let older = Directory::new();
    copy(directory.path(), older.path());
    let node = Node::reopen((options.clone(), directory)).await;
    // While the other follower is stopped, a write needs the acknowledgement of this one.
    let other = if count == 3 { Some(nodes.remove(1).stop().await) } else { None };
    leader.txn(put("a", "1")).await.unwrap();
    if let Some(other) = other {
        nodes.push(Node::reopen(other).await);
        nodes[1].store.ready().await.unwrap();
    }
    node.stop().await;
    older.path().clone_into(&mut options.data_dir);
    nodes.push(Node::reopen((options, older)).await);
    nodes
}

#[tokio::test(flavor = "multi_thread")]
async fn member_that_is_set_back_stays_out_until_it_is_removed() {
    let lab = Lab::new();
    let mut nodes = with_member_set_back(&lab, 3).await;
    eventually("the proof", async || nodes[2].store.damage().is_some()).await;
    let forgetful = nodes.pop().unwrap();
    assert!(forgetful.store.damage().unwrap().contains("has forgotten entry"));
    let leader = &nodes[0].store;
    leader.txn(put("b", "1")).await.unwrap();
    assert_eq!(forgetful.store.revision(), Revision(1));
    for status in leader.member_statuses().await {
        assert_eq!(status.is_stalled, status.member.id == forgetful.store.id());
    }
    leader.remove_member(nodes[1].store.id()).await.unwrap_err();
    leader.remove_member(forgetful.store.id()).await.unwrap();
    assert!(nodes.iter().all(|node| node.store.damage().is_none()));
    nodes.push(forgetful);
    stop(nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_of_two_voters_that_is_set_back_catches_up() {
    let lab = Lab::new();
    let nodes = with_member_set_back(&lab, 2).await;
    nodes[0].store.txn(put("b", "1")).await.unwrap();
    assert_eq!(dump(&nodes[1].store, all()).await, "a=1@2 b=1@3");
    stop(nodes).await;
}
