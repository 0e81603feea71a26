//! Reasons not to reset a host.

use std::{fs::File, path::Path, time::Duration};

use anyhow::{Context, Result, anyhow, bail, ensure};
use http::Method;
use kontiki_client::{Client, ConnectOptions, ServerList};
use kontiki_config::fstab;
use kontiki_membership::join::{state::State, wire::MemberList};
use kontiki_routes::paths::MEMBERS_PATH;

use super::{layout::Layout, processes};

/// The timeout of the member list request.
const MEMBERS_MAX: Duration = Duration::from_secs(10);
const STOP_IT: &str = "stop it first, as with `systemctl disable --now kontiki kontiki-agent`";

/// Fails if data may be on a disk that is not mounted, where the other checks cannot see it.
pub(super) fn no_missing_disk(layout: &Layout) -> Result<()> {
    let guarded = fstab::DATA_FOLDERS.map(|folder| layout.data_dir.join(folder));
    for path in guarded.iter().flat_map(|folder| folder.ancestors()) {
        ensure!(
            !path.is_symlink() || path.try_exists().unwrap_or(true),
            "cannot find the data, since the link {} leads nowhere; mount its target, or remove it",
            path.display()
        );
    }
    guarded.iter().try_for_each(|folder| fstab::refuse_unmounted(folder))
}

/// Locks the data directory and returns the lock, or `None` if there is no lock file. Fails if any
/// server or agent runs on this host, even with another data directory, because the network setup
/// is host-wide.
pub(super) fn stopped(layout: &Layout) -> Result<Option<File>> {
    let directory = layout.data_dir.display();
    let lock = match File::open(layout.data_dir.join("lock")) {
        Ok(lock) => Some(lock),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => None,
        Err(error) => bail!("cannot open the data folder {directory}: {error}; run this with sudo"),
    };
    // A package may be purged in a chroot without `/proc`. The chroot shares its host's network, so
    // a reset could break a Kontiki that runs there unseen.
    ensure!(Path::new("/proc/self").exists(), "cannot tell whether kontiki runs; mount /proc");
    let all = processes::all();
    if let Some(service) = all.iter().find(|process| process.is_service()) {
        bail!("kontiki runs on this host as process {}; {STOP_IT}", service.pid);
    }
    let mut workers = all.iter().filter_map(processes::Process::data_dir);
    if let Some(other) = workers.find(|other| *other != layout.data_dir) {
        bail!("the containers of this host belong to {0}; add --data-dir {0}", other.display());
    }
    let is_free = lock.as_ref().is_none_or(|lock| lock.try_lock().is_ok());
    ensure!(is_free, "another process uses the data folder {directory}; {STOP_IT}");
    ensure!(
        !layout.is_worker() || rustix::process::geteuid().is_root(),
        "only root can reset a worker; run this with sudo"
    );
    Ok(lock)
}

/// Fails if this server may still be a member of a multi-server cluster, where it would keep
/// counting towards the quorum.
pub(super) async fn no_member(layout: &Layout) -> Result<()> {
    if !layout.is_server() {
        return Ok(());
    }
    let loaded = match State::load(&layout.data_dir) {
        Ok(None) if layout.data_dir.join("member.json").exists() => {
            Err(anyhow!("cluster.json is missing"))
        }
        loaded => loaded,
    };
    let state = match loaded {
        Ok(Some(state)) if state.servers.len() > 1 => state,
        Ok(_) => return Ok(()),
        Err(error) => bail!(
            "cannot tell whether this server is still a member of a cluster ({error:#}); add \
             --force after `kontiki member remove`, or if the whole cluster is given up"
        ),
    };
    let name = &state.node_name;
    let remedy = format!(
        "run `kontiki member remove {name}` first, or add --force if the whole cluster is given up"
    );
    match tokio::time::timeout(MEMBERS_MAX, members(layout)).await.context("no answer").flatten() {
        Ok(list) if list.members.iter().all(|member| member.name != *name) => Ok(()),
        Ok(_) => bail!("the server {name} is still a member of its cluster; {remedy}"),
        Err(error) => bail!(
            "the server {name} may still be a member of its cluster, which cannot be asked \
             ({error:#}); {remedy}"
        ),
    }
}

async fn members(layout: &Layout) -> Result<MemberList> {
    let access = kontiki_kubeconfig::load(&[layout.data_dir.join("admin.kubeconfig")], None)?;
    let client = Client::remote(ConnectOptions {
        servers: ServerList::new(access.servers),
        roots: access.roots.context("admin.kubeconfig has no CA")?,
        identity: access.identity,
    })?;
    let reply = client.call(Method::GET, MEMBERS_PATH, None).await?;
    serde_json::from_slice(&reply.body).context("the list of members")
}

/// Fails if the host has local volumes, since it holds the only copy of their data.
pub(super) fn no_local_volumes(layout: &Layout) -> Result<()> {
    if let Some(volume) = layout.copies().first() {
        bail!(
            "this host has a copy of the replicated volume {volume}, which may be the only current \
             one; copy what you need, and add --delete-local-volumes"
        );
    }
    let images = layout.local_volumes();
    let Some(first) = images.first() else { return Ok(()) };
    let others = match images.len() {
        1 => String::new(),
        count => format!(" and {} more", count - 1),
    };
    bail!(
        "this host has the only copy of the data of local volumes, in {}{others}; copy what you \
         need, and add --delete-local-volumes",
        first.display()
    )
}
