//! A server whose store is damaged or lost joins its cluster again, as a new member.
//!
//! ```text
//! damage -> the others have a quorum, and list this server -> the store is marked -> restart
//!        -> its files are set aside -> the former member is removed -> the new one is added
//! ```
//!
//! The former member has lost its vote and log entries, so its ID is never reused. As in etcd, it
//! is removed before the new member is added, which is safe because the cluster already runs
//! without it. The leader then promotes the new member like any learner. After a crash, the next
//! start resumes at the same step.

mod files;
mod folders;
pub mod mounts;
mod record;
mod standing;

use std::{net::SocketAddr, path::PathBuf, sync::OnceLock, time::Duration};

use anyhow::{Context, Result, anyhow, ensure};
use http::Method;
use jiff::Timestamp;
use kontiki_base::{
    backoff::{Backoff, retry, retry_if},
    tls::{Identity, Roots},
};
use kontiki_client::{Client, ConnectOptions, Error, ServerList};
use kontiki_config::Server;
use kontiki_pki::Directory;
use kontiki_raft::{MemberId, Start};
use kontiki_routes::paths::{MEMBER_STATUS_PATH, MEMBERS_PATH};
use tokio::{
    task::spawn_blocking,
    time::{sleep, timeout},
};

use self::{
    folders::Folders,
    record::{Phase, Record},
    standing::OwnIdentity,
};
use crate::{
    join::{
        state::{DataDirectory, Origin, State},
        wire::MemberStatusList,
    },
    servers::with_join,
};

/// The timeout of one member status request.
const ANSWER_MAX: Duration = Duration::from_secs(10);
/// How often a server looks whether a disk was mounted on its store.
const LOOK_EVERY: Duration = Duration::from_millis(500);

const REMOVED: &str = "this server was removed from its cluster, so it does not join again by \
                       itself; to add it, empty its data folder and start it with --join and --token";

const fn backoff() -> Backoff {
    Backoff::new(Duration::from_millis(200), Duration::from_secs(2))
}

/// A server's membership state that is kept outside its store.
pub struct Rejoin {
    /// How Raft starts if the store is empty.
    pub start: Start,
    /// Whether this server has set its store aside, and was not a member again at its start.
    pub is_under_way: bool,
    /// The former members of this server, whose stores may return with a late disk.
    pub replaced: Vec<MemberId>,
    /// The data directory.
    pub directory: PathBuf,
    folders_at_start: Folders,
    folders_in_use: OnceLock<Folders>,
    name: String,
    peer_address: String,
    api_address: String,
    join: Option<String>,
}

impl Rejoin {
    /// Decides from `member.json` how Raft starts. If the store is marked as damaged, its files are
    /// moved aside first.
    pub(super) fn prepare(
        config: &Server,
        directory: &DataDirectory,
        state: &State,
    ) -> Result<Rejoin> {
        let directory = directory.path.clone();
        let folders_at_start = Folders::read(&directory);
        if files::is_marked(&directory) {
            Record::update(&directory, Record::set_aside)?;
            files::set_aside(&directory)?;
        }
        let record = Record::load(&directory)?;
        let replaced = record.replaced.iter().filter_map(|id| u64::from_str_radix(id, 16).ok());
        let start = match record.phase {
            Phase::Member => Start::Resume,
            Phase::SetAside | Phase::Adding => Start::Join,
            Phase::New if state.origin != Origin::Founder => Start::Join,
            Phase::New if state.servers.is_empty() => Start::Bootstrap,
            // The server last ran a release that did not write `member.json`.
            Phase::New => Start::Resume,
        };
        let advertised = config.advertised(&state.cluster)?;
        Ok(Rejoin {
            start,
            is_under_way: matches!(record.phase, Phase::SetAside | Phase::Adding),
            replaced: replaced.map(MemberId).collect(),
            directory,
            folders_at_start,
            folders_in_use: OnceLock::new(),
            name: config.common.node_name.clone(),
            peer_address: SocketAddr::new(advertised, config.peer_port).to_string(),
            api_address: SocketAddr::new(advertised, config.api_port).to_string(),
            join: config.common.join.clone(),
        })
    }

    /// Records that the store is open, so that the folders which it has created are no change.
    pub fn record_open_store(&self) {
        self.folders_in_use.get_or_init(|| self.folders_at_start.with_created(&self.directory));
    }

    /// Waits until the store's paths lead to other folders, as after a disk is mounted.
    pub async fn wait_for_other_folders(&self) {
        while !self.has_other_folders().await {
            sleep(LOOK_EVERY).await;
        }
    }

    async fn has_other_folders(&self) -> bool {
        let folders = *self.folders_in_use.get().unwrap_or(&self.folders_at_start);
        let directory = self.directory.clone();
        spawn_blocking(move || folders.have_changed(&directory)).await.unwrap_or(false)
    }

    /// Records that this server is a member that has caught up.
    pub fn record_member(&self, id: MemberId) {
        let saved = Record::update(&self.directory, |record| {
            record.id = id.to_string();
            record.phase = Phase::Member;
            record.mounts = mounts::list(&self.directory);
        });
        // This is only a warning, because a server must keep serving when its disk is full.
        if let Err(error) = saved {
            tracing::warn!("cannot record the id of this member: {error:#}");
        }
    }

    /// Waits until the other members have a quorum, then marks the store as damaged so that the
    /// next start rejoins. Fails if this server knows no other server, was removed, or has rejoined
    /// too often.
    ///
    /// Returns without a mark if the store's folders change, so that the next start opens them.
    pub async fn give_up_store(&self, damage: &str) -> Result<()> {
        if files::is_marked(&self.directory) {
            return Ok(());
        }
        ensure!(
            !self.other_servers()?.is_empty(),
            "no other server is known that has the data; restore a backup, name a server with \
             --join, or begin a new cluster with an empty data folder"
        );
        let mut record = Record::load(&self.directory)?;
        record.count_rejoin(Timestamp::now().as_second())?;
        let former = tokio::select! { biased;
            () = self.wait_for_other_folders() => {
                tracing::info!("the folders of the store have changed: opening it again");
                return Ok(());
            }
            former = self.former_members(&record, None) => former,
        };
        ensure!(!former.is_empty() || record.phase == Phase::Adding, REMOVED);
        if self.has_other_folders().await {
            return Ok(());
        }
        record.save(&self.directory)?;
        files::delete_kept(&self.directory)?;
        // Deleting a large store takes long enough for a disk to arrive.
        if self.has_other_folders().await {
            return Ok(());
        }
        files::mark(&self.directory, damage)?;
        tracing::warn!("the other members have a quorum: this server joins again as a new member");
        Ok(())
    }

    /// Waits for a quorum, and returns whether it still lists a later member of this server that
    /// does not respond. Then `removed` was replaced by this server itself, whose disk has since
    /// been set back. A server that an operator has removed has no such member.
    pub async fn has_lost_successor(&self, removed: MemberId) -> bool {
        let has_others = self.other_servers().is_ok_and(|servers| !servers.is_empty());
        let removed = removed.to_string();
        has_others && !self.former_members(&Record::default(), Some(&removed)).await.is_empty()
    }

    /// Removes this server's former members from the cluster; `id` is its new member ID. This also
    /// covers a server that has lost its whole data directory and rejoined with a token.
    pub(super) async fn remove_former_members(&self, id: &str) -> Result<()> {
        let record = Record::load(&self.directory)?;
        let former = self.former_members(&record, Some(id)).await;
        if record.phase == Phase::SetAside {
            ensure!(!former.is_empty(), REMOVED);
            Record::update(&self.directory, |record| record.phase = Phase::Adding)?;
        }
        let client = self.client(self.other_servers()?)?;
        for member in former {
            tracing::info!(member, "removing the member that this server was");
            let path = format!("{MEMBERS_PATH}/{member}");
            let remove = || client.call(Method::DELETE, &path, None);
            // The leader responds with 400 until it knows that the remaining members are live.
            let may_pass = |error: &Error| {
                error.is_transient() || matches!(error, Error::Api { code: 400, .. })
            };
            let removed = retry_if(backoff(), "remove the former member", may_pass, remove).await;
            removed.with_context(|| format!("cannot remove the former member {member}"))?;
            Record::update(&self.directory, |record| record.replaced.push(member))?;
        }
        Ok(())
    }

    /// Waits until the other members have a quorum, and returns this server's former member IDs.
    async fn former_members(&self, record: &Record, new_id: Option<&str>) -> Vec<String> {
        let own = OwnIdentity {
            name: &self.name,
            peer_address: &self.peer_address,
            id: &record.id,
            new_id,
        };
        match self.ask_all(&own).await {
            Ok(former) => return former,
            Err(error) => tracing::info!("waiting for a quorum of the other servers: {error}"),
        }
        retry(backoff(), "find a quorum of the other servers", || self.ask_all(&own)).await
    }

    /// Asks the other servers in turn until one reports a quorum, and returns the former member IDs
    /// from its response. Asking one server is not enough, because it may be partitioned.
    async fn ask_all(&self, own: &OwnIdentity<'_>) -> Result<Vec<String>> {
        let mut problems = Vec::new();
        for server in self.other_servers()? {
            match self.ask(&server).await.and_then(|list| standing::former_members(&list, own)) {
                Ok(former) => return Ok(former),
                Err(error) => problems.push(format!("{server}: {error}")),
            }
        }
        Err(anyhow!("{}", problems.join("; ")))
    }

    async fn ask(&self, server: &str) -> Result<MemberStatusList> {
        let client = self.client(vec![server.to_owned()])?;
        let answer = timeout(ANSWER_MAX, client.call(Method::GET, MEMBER_STATUS_PATH, None)).await;
        Ok(serde_json::from_slice(&answer.context("no answer in time")??.body)?)
    }

    pub(super) fn other_servers(&self) -> Result<Vec<String>> {
        let saved = State::load(&self.directory)?.map(|state| state.servers).unwrap_or_default();
        let mut servers = with_join(&saved, self.join.as_deref());
        servers.retain(|server| *server != self.api_address);
        Ok(servers)
    }

    /// Returns an administrator's client. The credentials are written at each start, before the
    /// store is opened.
    pub(super) fn client(&self, servers: Vec<String>) -> Result<Client> {
        let pki = Directory::new(&self.directory);
        Ok(Client::remote(ConnectOptions {
            servers: ServerList::new(servers),
            roots: Roots::load(&pki.file("ca.crt"))?,
            identity: Some(Identity::load(&pki.file("admin.crt"), &pki.file("admin.key"))?),
        })?)
    }
}
