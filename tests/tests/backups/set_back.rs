//! A server that was set back to an older disk while its destination is away.

use std::{fs, process::Command};

use anyhow::{Result, ensure};
use kontiki_tests::command::run;

use super::{
    create, doctor,
    site::{Folder, Site},
};

const LOST_WRITES: usize = 50;

#[tokio::test(flavor = "multi_thread")]
async fn a_set_back_is_found_after_a_restart_with_a_late_destination() -> Result<()> {
    let folder = Folder::new()?;
    let mut site = Site::start(folder.server("one", &[])?).await?;
    site.back_up().await?;
    site.server.kill()?;
    let store = site.server.data_dir().join("store");
    let older = site.server.data_dir().join("older");
    let mut copy = Command::new("cp");
    copy.arg("-a").arg(&store).arg(&older);
    run(copy, None)?.success()?;
    site.server.start_ready().await?;
    for number in 0..LOST_WRITES {
        create(&site.server, &format!("lost-{number}"), 4).await?;
    }
    let abandoned = site.back_up().await?;
    site.server.kill()?;

    fs::remove_dir_all(&store)?;
    fs::rename(older, store)?;
    fs::rename(folder.backups(), folder.path("away"))?;
    fs::write(folder.backups(), "")?;
    site.server.start_ready().await?;
    for number in 0..2 * LOST_WRITES {
        create(&site.server, &format!("later-{number}"), 4).await?;
    }
    site.server.kill()?;
    site.server.start_ready().await?;
    fs::remove_file(folder.backups())?;
    fs::rename(folder.path("away"), folder.backups())?;

    let warning = format!("{abandoned} is from a history");
    let notes = site.run("restore latest -n default --dry-run")?.stderr;
    ensure!(notes.contains(&warning), "{notes}");
    ensure!(site.run("backup pin latest")?.failure()?.contains(&warning));
    ensure!(doctor::report(&site.server)?.contains(&format!("since {abandoned}")));
    ensure!(site.run("backup now")?.failure()?.contains("kontiki recover"));
    Ok(())
}
