//! Tests of members whose disk is full.

use std::{fs, io::Write, path::PathBuf, sync::Arc};

use kontiki_raft::Start;
use tokio::process::Command;

use crate::{
    disk_faults::converge,
    lab::{Directory, Lab, eventually},
    process::{Process, write_options},
};

/// A member with a small file system for its data directory, in its own mount namespace.
async fn start_on_small_disk(lab: &Lab, reserve: u64) -> Process {
    let directory = Arc::new(Directory::new());
    let mut options = lab.options("m1", directory.path().to_owned(), Start::Bootstrap);
    options.tuning.disk_reserve = Some(reserve);
    write_options(&options, directory.path());
    fs::create_dir(directory.path().join("data")).unwrap();
    let mut command = Command::new("unshare");
    if !rustix::process::geteuid().is_root() {
        command.args(["--user", "--map-root-user"]);
    }
    let mount = "mount -t tmpfs -o size=192m none \"$0\" && exec \"$@\"";
    command
        .args(["--mount", "--propagation", "private", "sh", "-c", mount])
        .arg(directory.path().join("data"))
        .arg(std::env::current_exe().unwrap());
    let started = Process::open_with(directory.clone(), command, "").await;
    started
        .unwrap_or_else(|error| panic!("mounting a tmpfs needs root or user namespaces: {error}"))
}

/// A file that fills a member's disk, from outside of its namespace.
fn filler(member: &Process) -> PathBuf {
    let inside = member.directory.path().join("data/filler");
    let outside = inside.strip_prefix("/").unwrap();
    PathBuf::from(format!("/proc/{}/root", member.pid())).join(outside)
}

/// Fills the disk up to this many free bytes.
fn leave(member: &Process, bytes: u64) {
    let path = filler(member);
    let disk = rustix::fs::statvfs(path.parent().unwrap()).unwrap();
    let size = (disk.f_bavail * disk.f_frsize).saturating_sub(bytes);
    let mut file = fs::File::options().create(true).append(true).open(&path).unwrap();
    file.write_all(&vec![1; usize::try_from(size).unwrap()]).unwrap();
}

async fn ails(member: &Process, of: &str) {
    eventually(of, async || member.must("alarms").await == of).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn full_disk_stops_only_puts_until_space_is_free() {
    let lab = Lab::new();
    let member = start_on_small_disk(&lab, 24 << 20).await;
    member.must("put a x").await;
    leave(&member, 16 << 20);
    ails(&member, "NoSpace").await;
    let refused = member.tell("put b x").await.unwrap_err();
    assert!(refused.contains("no majority of the voters has free disk space"), "{refused}");
    assert_eq!(member.must("get a").await, "x 1");
    member.must("refill a 1000").await;
    for order in ["refill a 100000", "refill b 1"] {
        assert_eq!(member.tell(order).await.unwrap_err(), refused, "{order}");
    }
    member.must("delete a").await;
    assert_eq!(member.must("get a").await, "0 0");
    assert_eq!(member.must("get b").await, "0 0", "a refused put has not happened");
    fs::remove_file(filler(&member)).unwrap();
    ails(&member, "").await;
    member.must("put b x").await;
    let said = member.said();
    assert!(said.contains("the disk of the data folder is full space=Full available="), "{said}");
    member.wait_for_log("puts are accepted again").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn member_with_a_full_disk_does_not_lead_or_block_the_others() {
    let lab = Lab::new();
    let first = start_on_small_disk(&lab, 24 << 20).await;
    let second = Process::start(&lab, "m2", Start::Join).await;
    let third = Process::start(&lab, "m3", Start::Join).await;
    first.add(&second).await;
    first.add(&third).await;
    let members = [first, second, third];
    for member in &members {
        eventually("three voters", async || member.number("voters").await == 3).await;
        member.must("ready").await;
    }
    let full = &members[0];
    eventually("it leads", async || {
        full.must("leads").await == "true" || {
            let _ = members[1].tell("transfer").await;
            false
        }
    })
    .await;
    leave(full, 16 << 20);
    let own = full.id.to_string();
    eventually("another leader", async || {
        let leader = members[1].must("leader").await;
        leader != own && leader != "0"
    })
    .await;
    assert!(full.said().contains("reason=its disk is full"), "{}", full.said());
    // Puts succeed through every member; when the disk is almost full, the others continue without
    // this one.
    for (at, member) in members.iter().enumerate() {
        member.must(&format!("put p{at} x")).await;
    }
    leave(full, 4 << 20);
    eventually("it takes no more", async || full.said().contains("space=Critical")).await;
    let before = full.number("revision").await;
    for number in 0..20 {
        members[1].must(&format!("fill q{number} 1000")).await;
    }
    assert!(full.number("revision").await < before + 20, "it took what it has no room for");
    fs::remove_file(filler(full)).unwrap();
    converge(&members[1..]).await;
    ails(full, "").await;
    let revision = members[1].number("index").await;
    eventually("it catches up", async || full.number("revision").await >= revision).await;
    let order = format!("hash {revision}");
    assert_eq!(full.must(&order).await, members[1].must(&order).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn deleting_more_than_is_free_empties_the_disk() {
    const KEYS: u32 = 40;
    let lab = Lab::new();
    let member = start_on_small_disk(&lab, 56 << 20).await;
    for key in 0..KEYS {
        member.must(&format!("noise k{key} 1000000")).await;
    }
    // This is less than the state has yet to flush. Only log and values together fill the reserve.
    leave(&member, 14 << 20);
    ails(&member, "NoSpace").await;
    for key in 0..KEYS {
        // A deletion waits for room only for some seconds.
        eventually("a deletion", async || member.tell(&format!("delete k{key}")).await.is_ok())
            .await;
    }
    ails(&member, "").await;
    member.must("put new x").await;
    assert_eq!(member.must("get k7").await, "0 0");
    assert!(!member.said().contains("No space left"), "{}", member.said());
}

#[tokio::test(flavor = "multi_thread")]
async fn disk_without_room_for_a_flush_takes_deletions_and_no_backup() {
    let lab = Lab::new();
    let member = start_on_small_disk(&lab, 24 << 20).await;
    member.must("put a x").await;
    member.must("noise large 6000000").await;
    leave(&member, 4 << 20);
    ails(&member, "NoSpace").await;
    let refused = member.tell("backup").await.unwrap_err();
    assert!(refused.contains("the disk of the data folder is full"), "{refused}");
    member.must("delete a").await;
    assert!(!member.said().contains("No space left"), "{}", member.said());
}
