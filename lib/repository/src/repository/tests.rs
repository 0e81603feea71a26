use std::{
    collections::BTreeMap,
    fs, io,
    ops::Range,
    os::unix::fs::MetadataExt,
    path::Path,
    process::ExitCode,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use anyhow::{Result, ensure};
use async_trait::async_trait;
use bytes::Bytes;
use kontiki_base::digest::sha256;
use kontiki_transfer::{Frame, Link, Message, Outcome, Task};
use parking_lot::Mutex;
use rand::Rng;
use rustic_core::{FileType, Id};
use tokio::task::JoinSet;

use super::{Damaged, Repository};
use crate::{
    child,
    objects::Objects,
    protocol::{self, Reading, Request},
    session::{Access, Session},
};

const SIZE: usize = 4 << 20;
const APPEND: Access = Access::Append { capacity: SIZE as u64 };

#[derive(Default)]
struct Memory {
    files: Mutex<BTreeMap<String, Bytes>>,
    is_down: AtomicBool,
}

#[async_trait]
impl Objects for Memory {
    async fn list(&self, prefix: &str) -> Result<Vec<(String, u64)>> {
        let files = self.files.lock();
        let found = files.iter().filter(|(key, _)| key.starts_with(prefix));
        Ok(found.map(|(key, bytes)| (key.clone(), bytes.len() as u64)).collect())
    }

    async fn get(&self, key: &str, range: Option<Range<u64>>) -> Result<Option<Bytes>> {
        ensure!(!self.is_down.load(Ordering::Relaxed), "the bucket is down");
        let Range { start, end } = range.unwrap_or(0..u64::MAX);
        Ok(self
            .files
            .lock()
            .get(key)
            .map(|bytes| bytes.slice(start as usize..bytes.len().min(end as usize))))
    }

    async fn put(&self, key: &str, bytes: Bytes) -> Result<()> {
        self.files.lock().insert(key.to_owned(), bytes);
        Ok(())
    }

    async fn remove(&self, key: &str) -> Result<()> {
        self.files.lock().remove(key);
        Ok(())
    }
}

fn links() -> [Link; 2] {
    let (left, right) = tokio::io::duplex(SIZE);
    [left, right].map(tokio::io::split).map(|(input, output)| Link::new(input, output))
}

/// A test's binary does not have the child's command, so the child is a task.
pub(super) fn spawn(image: Option<&Path>) -> io::Result<(JoinSet<ExitCode>, Link)> {
    let [near, far] = links();
    let mut task = JoinSet::new();
    task.spawn(child::run(far, image.map(Path::to_owned)));
    Ok((task, near))
}

async fn back_up(repository: &Repository, image: &Path) -> Result<Outcome> {
    let (_child, mut link) = spawn(Some(image))?;
    let task = Task::Backup { volume: "v".to_owned(), key: repository.key() };
    link.sender.message(&Message::Start(task)).await?;
    repository.serve_backup(&mut link, SIZE as u64, &|_| {}).await
}

async fn check(repository: &Repository, backup: &Outcome, reading: Reading) -> Result<()> {
    repository.check(backup.snapshot.as_slice(), reading, &|_| {}).await
}

async fn restore(repository: &Repository, backup: &Outcome, image: &Path) -> Result<Vec<u8>> {
    restore_with(repository, backup, image, false).await?;
    Ok(fs::read(image)?)
}

async fn restore_with(
    repository: &Repository,
    backup: &Outcome,
    image: &Path,
    accepts_damage: bool,
) -> Result<Outcome> {
    let (_child, mut child) = spawn(Some(image))?;
    let [mut server, mut node] = links();
    let snapshot = backup.snapshot.clone().unwrap();
    let key = repository.key();
    let task =
        Task::Restore { volume: "v".into(), key, snapshot: snapshot.clone(), accepts_damage };
    child.sender.message(&Message::Start(task)).await?;
    let to_server = node.sender.clone();
    let kubelet = async {
        loop {
            let (frame, to) = tokio::select! {
                frame = child.receiver.receive() => (frame?, &node.sender),
                frame = node.receiver.receive() => (frame?, &child.sender),
            };
            match frame {
                Frame::Data(bytes) => to.data(&bytes).await?,
                Frame::Message(Message::Ready) => child.sender.message(&Message::Continue).await?,
                Frame::Message(Message::Progress(_)) => {}
                Frame::Message(done) => {
                    return to.message(&done).await.map_err(anyhow::Error::from);
                }
            }
        }
    };
    // The kubelet passes a failure of its child on.
    let kubelet = async {
        if let Err(error) = kubelet.await {
            let _ = to_server.message(&Message::Failed(error.to_string())).await;
        }
    };
    let serve = async move { repository.serve_restore(&mut server, &snapshot, &|_| {}).await };
    futures::future::join(kubelet, serve).await.1
}

#[tokio::test]
async fn backups_are_incremental_and_restored_exactly_and_damage_is_found() {
    let memory = Arc::new(Memory::default());
    let directory = tempfile::tempdir().unwrap();
    let [image, copy] = ["image", "copy"].map(|name| directory.path().join(name));
    assert!(Repository::open(memory.clone(), "r", "right").await.unwrap().is_none());
    assert!(Repository::open(memory.clone(), "r/../s", "right").await.is_err());
    Repository::create(memory.clone(), "r", "caf\u{e9}", SIZE as u64).await.unwrap();
    assert!(Repository::open(memory.clone(), "r", "wrong").await.unwrap().is_none());
    let repository = Repository::open(memory.clone(), "r", "cafe\u{301}").await.unwrap().unwrap();

    let error = back_up(&repository, directory.path()).await.unwrap_err();
    assert!(error.to_string().starts_with("cannot read the image"), "{error}");
    assert_eq!(memory.list("r/snapshots").await.unwrap().len(), 0);

    // Data, a hole, equal chunks and a short one.
    let mut contents = vec![0; SIZE - 100];
    rand::rng().fill_bytes(&mut contents[..SIZE / 4]);
    contents[SIZE - 200_000..].fill(7);
    let leftover = format!("r/data/aa/{}", "a".repeat(64));
    memory.put(&leftover, "of an interrupted backup".into()).await.unwrap();
    let mut backups = Vec::new();
    for added_max in [SIZE / 3, 50_000, 50_000] {
        contents[5] = contents[5].wrapping_add(1);
        fs::write(&image, &contents).unwrap();
        let backup = back_up(&repository, &image).await.unwrap();
        assert!(backup.added < added_max as u64, "{backup:?}");
        backups.push((backup, contents.clone()));
        repository.prune().await.unwrap();
    }
    assert!(memory.files.lock().contains_key(&leftover));
    let first = &backups[0].0;
    check(&repository, first, Reading::All).await.unwrap();
    for (backup, contents) in &backups {
        assert!(restore(&repository, backup, &copy).await.unwrap() == *contents);
        assert!(fs::metadata(&copy).unwrap().blocks() * 512 < SIZE as u64 / 2);
    }

    memory.is_down.store(true, Ordering::Relaxed);
    assert!(!check(&repository, first, Reading::Nothing).await.unwrap_err().is::<Damaged>());
    assert!(!restore(&repository, first, &copy).await.unwrap_err().is::<Damaged>());
    memory.is_down.store(false, Ordering::Relaxed);
}

#[tokio::test]
async fn damage_is_proved_and_costs_only_the_damaged_chunks() {
    let memory = Arc::new(Memory::default());
    let directory = tempfile::tempdir().unwrap();
    let [image, copy] = ["image", "copy"].map(|name| directory.path().join(name));
    let repository = Repository::create(memory.clone(), "r", "right", SIZE as u64).await.unwrap();
    let mut contents = vec![0; SIZE / 4];
    rand::rng().fill_bytes(&mut contents);
    fs::write(&image, &contents).unwrap();
    let backup = back_up(&repository, &image).await.unwrap();
    let is_damaged = async |backup: &Outcome, reading| {
        check(&repository, backup, reading).await.is_err_and(|error| error.is::<Damaged>())
    };
    let unknown = Outcome { snapshot: Some("a".repeat(64)), ..Outcome::default() };
    assert!(is_damaged(&unknown, Reading::Nothing).await);

    let packs = memory.list("r/data").await.unwrap();
    let (pack, _) = packs.iter().max_by_key(|(_, size)| *size).unwrap();
    let intact = memory.get(pack, None).await.unwrap().unwrap();
    let mut damaged = intact.to_vec();
    damaged[100_000] ^= 1;
    memory.put(pack, damaged.into()).await.unwrap();
    assert!(!is_damaged(&backup, Reading::Nothing).await);
    assert!(is_damaged(&backup, Reading::All).await);
    let mut damaged_parts = 0;
    for index in 0..3 {
        damaged_parts += u32::from(is_damaged(&backup, Reading::Part { index, parts: 3 }).await);
    }
    assert_eq!(damaged_parts, 1);

    assert!(restore(&repository, &backup, &copy).await.unwrap_err().is::<Damaged>());
    assert_eq!(restore_with(&repository, &backup, &copy, true).await.unwrap().lost, 16 << 10);
    let salvaged = fs::read(&copy).unwrap();
    let chunks = salvaged.chunks(16 << 10).zip(contents.chunks(16 << 10));
    assert_eq!(chunks.filter(|(salvaged, original)| salvaged != original).count(), 1);

    // A restore that continues needs no pack whose chunks it has.
    memory.put(pack, intact).await.unwrap();
    assert!(restore(&repository, &backup, &copy).await.unwrap() == contents);
    memory.remove(pack).await.unwrap();
    assert!(is_damaged(&backup, Reading::Nothing).await);
    assert!(restore(&repository, &backup, &copy).await.unwrap() == contents);

    // The next backup would share the lost chunks.
    assert!(back_up(&repository, &image).await.unwrap_err().is::<Damaged>());
}

#[tokio::test]
async fn pruning_frees_expired_data_and_keeps_what_later_backups_share() {
    let memory = Arc::new(Memory::default());
    let directory = tempfile::tempdir().unwrap();
    let [image, copy] = ["image", "copy"].map(|name| directory.path().join(name));
    let repository = Repository::create(memory.clone(), "r", "right", SIZE as u64).await.unwrap();
    let leftover = format!("r/data/aa/{}", "a".repeat(64));
    memory.put(&leftover, "of an interrupted backup".into()).await.unwrap();
    let mut contents = vec![0; SIZE / 4];
    let mut expired = None;
    for changed in [8, 7, 6, 5, 4, 3, 0, 0, 0, 0] {
        rand::rng().fill_bytes(&mut contents[..SIZE / 32 * changed]);
        fs::write(&image, &contents).unwrap();
        let backup = back_up(&repository, &image).await.unwrap();
        if let Some(id) = expired.replace(backup.snapshot.clone().unwrap()) {
            memory.remove(&format!("r/snapshots/{id}")).await.unwrap();
        }
        let job = super::Job::Prune { key: repository.key(), grace_hours: 0 };
        super::run(job, &*memory, "r", &|_| {}).await.unwrap();
        assert!(restore(&repository, &backup, &copy).await.unwrap() == contents);
    }
    repository.check(expired.as_slice(), Reading::All, &|_| {}).await.unwrap();
    let stored: u64 = memory.list("r/").await.unwrap().iter().map(|(_, size)| size).sum();
    assert!(stored < SIZE as u64 / 3, "{stored} bytes remain");
    assert!(!memory.files.lock().contains_key(&leftover));
}

#[tokio::test]
async fn a_node_can_only_read_and_add() {
    let memory = Arc::new(Memory::default());
    let body = vec![1_u8; SIZE / 2];
    let id = Id::new(sha256(&body));
    for (access, request, expected) in [
        (Access::Read, Request::Put(FileType::Pack, id), "not allowed"),
        (Access::Read, Request::List(FileType::Key), "not allowed"),
        (APPEND, Request::Get(FileType::Key, id, None), "not allowed"),
        (APPEND, Request::Put(FileType::Key, id), "not allowed"),
        (APPEND, Request::Put(FileType::Config, id), "not allowed"),
        (APPEND, Request::Remove(FileType::Snapshot, id), "not allowed"),
        (APPEND, Request::Put(FileType::Pack, Id::default()), "not named by its SHA-256"),
        (Access::Append { capacity: 1 }, Request::Put(FileType::Pack, id), "more than twice"),
        (APPEND, Request::List(FileType::Index), "saved no snapshot"),
    ] {
        let [mut server, node] = links();
        protocol::send(&node.sender, request, &body).await.unwrap();
        let claimed = Outcome {
            size: Some(1),
            snapshot: Some("a".repeat(64)),
            added: 1,
            ..Outcome::default()
        };
        node.sender.message(&Message::Done(claimed)).await.unwrap();
        let mut session = Session::new(&*memory, "r", Some(access));
        let error = session.run(&mut server, &|_| {}).await.unwrap_err();
        assert!(error.to_string().contains(expected), "{request:?}: {error}");
        assert!(memory.files.lock().is_empty());
    }
}
