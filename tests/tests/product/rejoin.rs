//! A server whose store is damaged or lost joins again by itself.

use std::{fs, path::Path, process::Command};

use anyhow::{Context, Result, ensure};
use kontiki_tests::{cluster::Cluster, eventually, server::Server};

/// Returns a server's member ID. Fails unless the cluster has exactly three members, all voters.
async fn voter_id(server: &Server) -> Result<String> {
    let list = server.get("/kontiki/v1/members").await?;
    let members = list["members"].as_array().context("no members")?;
    ensure!(members.len() == 3 && members.iter().all(|member| member["voter"] == true), "{list}");
    let own = members.iter().find(|member| member["name"] == server.name());
    Ok(own.context("it is no member")?["id"].to_string())
}

/// Waits until a server has saved what it needs to join again, and returns its id.
async fn settled(server: &Server) -> Result<String> {
    eventually("the record of the member", || async {
        let id = voter_id(server).await?;
        ensure!(fs::read_to_string(server.data_dir().join("member.json"))?.contains(&id));
        let state = fs::read_to_string(server.data_dir().join("cluster.json"))?;
        ensure!(state.matches("127.0.0.1").count() == 3, "{state}");
        Ok(id)
    })
    .await
}

/// Waits until a server has settled as a new member. Its former member is listed for a moment longer.
async fn replaced(server: &Server, former: &[String]) -> Result<()> {
    eventually("a new member", || async {
        let id = settled(server).await?;
        ensure!(!former.contains(&id), "it is still {id}");
        Ok(())
    })
    .await
}

async fn logged(server: &Server, text: &str) -> Result<()> {
    eventually(text, || async {
        ensure!(server.log().contains(text), "{}", server.log());
        Ok(())
    })
    .await
}

fn damage(data: &Path) -> std::io::Result<()> {
    fs::write(data.join("store/state/CURRENT"), "noise")
}

#[tokio::test(flavor = "multi_thread")]
async fn server_comes_back_as_a_new_member_whatever_it_has_lost() -> Result<()> {
    type Loss = fn(&Path) -> std::io::Result<()>;
    let losses: [(usize, Loss); 4] = [
        (0, |data| fs::remove_dir_all(data.join("store"))),
        (0, damage),
        (1, |data| fs::remove_dir_all(data.join("store/log"))),
        (2, |data| fs::remove_dir_all(data)),
    ];
    let mut cluster = Cluster::start_store().await?;
    for (index, lose) in losses {
        let server = &mut cluster.servers[index];
        let before = settled(server).await?;
        server.kill()?;
        lose(&server.data_dir())?;
        server.start_ready().await?;
        replaced(server, &[before]).await?;
    }
    let kept = cluster.servers[0].data_dir().join("store.damaged/state/CURRENT");
    assert_eq!(fs::read_to_string(kept)?, "noise");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn server_waits_for_a_quorum_and_stays_out_once_it_is_removed() -> Result<()> {
    let mut cluster = Cluster::start_store().await?;
    let [one, two, three] = &mut cluster.servers[..] else { unreachable!("there are three") };
    let before = settled(three).await?;
    two.kill()?;
    three.kill()?;
    damage(&three.data_dir())?;
    three.start()?;
    logged(three, "only 1 of 3 voters are left").await?;
    assert!(!three.data_dir().join("store.damaged").exists());
    two.start_ready().await?;
    three.ready().await?;
    replaced(three, &[before]).await?;

    three.kill()?;
    one.kontiki(&["member", "remove", "three"])?.success()?;
    damage(&three.data_dir())?;
    three.start()?;
    assert!(!three.ended().await?.success());
    logged(three, "this server was removed from its cluster").await
}

/// Makes the folder `to` a copy of `from`.
fn copy(from: &Path, to: &Path) -> Result<()> {
    fs::remove_dir_all(to)?;
    let status = Command::new("cp").args(["-a", "--sparse=always"]).args([from, to]).status()?;
    ensure!(status.success(), "cannot copy {}", from.display());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn server_that_is_set_back_to_a_replaced_member_joins_unless_it_was_removed() -> Result<()> {
    let mut cluster = Cluster::start_store().await?;
    let [one, _, three] = &mut cluster.servers[..] else { unreachable!("there are three") };
    let original = settled(three).await?;
    three.kill()?;
    let snapshot = tempfile::tempdir()?;
    copy(&three.data_dir(), snapshot.path())?;
    damage(&three.data_dir())?;
    three.start_ready().await?;
    let successor = settled(three).await?;

    three.kill()?;
    copy(snapshot.path(), &three.data_dir())?;
    three.start_ready().await?;
    replaced(three, &[original, successor]).await?;

    three.kill()?;
    one.kontiki(&["member", "remove", "three"])?.success()?;
    copy(snapshot.path(), &three.data_dir())?;
    for message in ["was removed from its cluster", "start with an empty folder"] {
        three.start()?;
        assert!(!three.ended().await?.success());
        logged(three, message).await?;
    }
    assert!(!three.data_dir().join("store.damaged").exists());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn only_server_does_not_found_a_second_cluster() -> Result<()> {
    let mut server = Server::new("one")?.with(&["--store-only"]);
    server.start()?;
    logged(&server, "ready:").await?;
    server.kill()?;
    fs::remove_dir_all(server.data_dir().join("store"))?;
    server.start()?;
    assert!(!server.ended().await?.success());
    logged(&server, "no other server is known that has the data").await
}

/// Points the link `store` at another folder in one step, as a mount does.
fn mount(server: &Server, folder: &str) -> std::io::Result<()> {
    let data = server.data_dir();
    fs::create_dir_all(data.join(folder))?;
    std::os::unix::fs::symlink(folder, data.join("link"))?;
    fs::rename(data.join("link"), data.join("store"))
}

#[tokio::test(flavor = "multi_thread")]
async fn late_disk_is_used_unless_its_member_was_replaced() -> Result<()> {
    let mut cluster = Cluster::start_store().await?;
    let [_, two, three] = &mut cluster.servers[..] else { unreachable!("there are three") };
    let original = settled(three).await?;
    two.kill()?;
    three.kill()?;
    fs::rename(three.data_dir().join("store"), three.data_dir().join("disk"))?;
    mount(three, "mount-point")?;
    three.start()?;
    logged(three, "only 1 of 3 voters are left").await?;
    mount(three, "disk")?;
    three.ready().await?;
    assert_eq!(settled(three).await?, original);
    assert!(!three.data_dir().join("store.damaged").exists());

    two.start_ready().await?;
    three.kill()?;
    mount(three, "mount-point")?;
    three.start_ready().await?;
    let interim = settled(three).await?;
    mount(three, "disk")?;
    logged(three, "has been replaced").await?;
    replaced(three, &[original, interim]).await
}
