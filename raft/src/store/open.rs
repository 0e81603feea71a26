//! Starts a member: its directory, identity, runtime and tasks.

use std::{io, path::Path, sync::Arc};

use kontiki_base::{
    CancellationToken,
    tasks::{TaskKind, Tasks},
};
use parking_lot::Mutex;
use tokio::{runtime::Handle, sync::watch};

use super::{
    Inner, ReadIndexes, Store, batching, compactor,
    corruption::{CORRUPT, Corruption, FORGOTTEN},
    election_timeouts, hash_check, health, leadership, leases, log_bound, membership,
    reclaimer::Reclaimer,
    reserve::Reserve,
    retention,
    versions::VersionLimit,
};
use crate::{
    disk::{CorruptionSignal, damage, space},
    environment::{Environment, Host},
    error::Error,
    identity::{self, MemberIdentity, Versions},
    log::LogStore,
    options::{Options, Start},
    peer::{Peers, Service, ServiceContext},
    proposals::Sequencer,
    raft_types::MemberNode,
    runtime::{CallerRuntime, blocking},
    stall_detector::{Handover, StallDetector},
    state::{self, AppliedEntry, Raft, StateMachine},
    types::MemberId,
};

impl Store {
    /// Starts a member in its directory.
    pub async fn open(options: Options, tasks: &Tasks) -> Result<Store, Error> {
        Store::open_on(Arc::new(Host), options, tasks).await
    }

    /// Starts a member in an environment.
    pub(crate) async fn open_on(
        environment: Arc<dyn Environment>,
        options: Options,
        tasks: &Tasks,
    ) -> Result<Store, Error> {
        let tasks = tasks.child();
        let directory = options.data_dir.clone();
        let (disks, first) = (environment.clone(), options.start);
        let versions = Versions { protocol: options.tuning.version, cluster: options.tuning.level };
        let replaced = options.tuning.replaced.clone();
        let opened = blocking(move || prepare(&*disks, &directory, first, versions, &replaced))
            .await
            .map_err(|error| Error::Storage(io::Error::other(error)))??;
        let directory = options.data_dir.clone();
        let alarms = [opened.log.alarm(), opened.state.db().alarm()];
        let runtime = environment.runtime()?;
        let callers = CallerRuntime::new(runtime.is_some().then(Handle::current));
        let election_max = options.timing.election_max;
        let starting = start(environment, options, opened, callers, tasks.clone());
        let started = match &runtime {
            Some(runtime) => {
                let started = runtime.spawn(starting).await;
                started.map_err(|error| Error::Storage(io::Error::other(error)))
            }
            None => Ok(Box::pin(starting).await),
        };
        match started.and_then(|started| started) {
            Ok(inner) => {
                *inner.runtime.lock() = runtime;
                // On the caller's runtime: many watches must not delay Raft.
                tasks.spawn_infallible(
                    TaskKind::vital("watch hub"),
                    inner.state.watch_hub().clone().run(tasks.shutdown()),
                );
                // This runs here too, because a hanging disk can block all of Raft's threads.
                let isolation = super::isolation::run(inner.clone(), election_max);
                tasks.spawn_loop(TaskKind::vital("isolation"), isolation);
                Ok(Store(inner))
            }
            Err(error) => {
                tasks.stop().await;
                if let Some(runtime) = runtime {
                    runtime.shutdown_background();
                }
                // Replaying the log can find corruption that opening the files did not.
                let found = alarms.iter().find_map(CorruptionSignal::found);
                Err(found.map_or(error, |reason| damaged(&directory, &reason)))
            }
        }
    }
}

/// The opened directory of a member.
struct Opened {
    log: LogStore,
    identity: MemberIdentity,
    boot: u64,
    state: Arc<state::AppliedState>,
    machine: StateMachine,
    /// Why this member is corrupt, if that was found before the restart.
    corrupt: Option<String>,
}

fn prepare(
    disks: &dyn Environment,
    directory: &Path,
    start: Start,
    versions: Versions,
    replaced: &[MemberId],
) -> Result<Opened, Error> {
    let unusable = |error: io::Error| unusable(directory, &error);
    crate::disk::directory::create(directory).map_err(unusable)?;
    space::wait_for_space(directory, None);
    crate::disk::in_place::finish(directory).map_err(unusable)?;
    let log = disks.open_log(directory).map_err(unusable)?;
    let stored = identity::stored_identity(&log).map_err(unusable)?;
    if let Some((member, _)) = stored
        && replaced.contains(&member)
    {
        let reason = format!(
            "its member {member} has been replaced (if this disk was mounted late, the current \
             store may lie under the mount: to use it, stop the server and unmount the disk)"
        );
        return Err(damaged(directory, &reason));
    }
    let was_member = stored.is_some();
    let lost = || unusable(damage::corrupt("the log of its member is missing".to_owned()));
    if !was_member && start == Start::Resume {
        return Err(lost());
    }
    let state = disks.open_state(directory).map_err(unusable)?;
    let (state, machine, entry) = state::from_db(directory, state).map_err(unusable)?;
    if !was_member && entry.log_id.is_some() {
        return Err(lost());
    }
    if let Some((member, reason)) = identity::stored_removal(&log).map_err(unusable)? {
        return Err(Error::RemovedEarlier { path: directory.to_owned(), member, reason });
    }
    let identity =
        MemberIdentity::load(&log, start == Start::Bootstrap, versions).map_err(unusable)?;
    let boot = identity::count_boot(&log).map_err(unusable)?;
    check_log_reaches_state(&log, &entry).map_err(unusable)?;
    let forgotten = log.read_meta(FORGOTTEN).map_err(unusable)?;
    let corrupt = log.read_meta(CORRUPT).map_err(unusable)?.or(forgotten);
    let machine = StateMachine::new(state.clone(), machine, entry, log.durable())
        .supporting(versions.cluster)
        .map_err(unusable)?;
    let prefetcher = machine.prefetcher();
    let log = log.on_append(move |entries| prefetcher.start(entries));
    Ok(Opened { log, identity, boot, state, machine, corrupt })
}

fn unusable(directory: &Path, error: &io::Error) -> Error {
    let reason = kontiki_base::errors::error_chain(error);
    if error.kind() == io::ErrorKind::InvalidData {
        return damaged(directory, &reason);
    }
    Error::DataDirectory { path: directory.to_owned(), reason }
}

fn damaged(directory: &Path, reason: &str) -> Error {
    Error::Damaged { path: directory.to_owned(), reason: format!("{reason}; {}", damage::ADVICE) }
}

/// The state must hold every entry that was purged from the log: otherwise one of them has lost
/// data.
fn check_log_reaches_state(log: &LogStore, applied: &AppliedEntry) -> io::Result<()> {
    let applied = applied.log_id.map(|id| id.index);
    let purged = log.purged()?;
    if applied < purged {
        let name = |index: Option<u64>| index.map_or_else(|| "none".to_owned(), |n| n.to_string());
        return Err(damage::corrupt(format!(
            "the state ends with entry {}, but the log begins after entry {}: the entries in \
             between are missing",
            name(applied),
            name(purged)
        )));
    }
    Ok(())
}

/// Stops the member when corrupt data is read.
async fn stop_on_corruption(
    alarm: CorruptionSignal,
    shutdown: CancellationToken,
) -> Result<(), String> {
    tokio::select! { biased;
        () = shutdown.cancelled() => Ok(()),
        damage = alarm.wait() => Err(format!("{damage}; {}", damage::ADVICE)),
    }
}

fn raft_config(
    environment: &dyn Environment,
    options: &Options,
) -> Result<openraft::Config, Error> {
    let config = options.timing.raft_config().map_err(|error| Error::DataDirectory {
        path: options.data_dir.clone(),
        reason: format!("timing: {error}"),
    });
    config.map(|mut config| {
        environment.adapt(&mut config);
        config
    })
}

async fn start(
    environment: Arc<dyn Environment>,
    options: Options,
    opened: Opened,
    callers: CallerRuntime,
    tasks: Tasks,
) -> Result<Arc<Inner>, Error> {
    let Opened { log, identity, boot, state, machine, corrupt } = opened;
    if let Some(reason) = &corrupt {
        tracing::error!("{reason}; it refuses to serve: {}", damage::ADVICE);
    }
    let config = raft_config(&*environment, &options)?;
    let member = identity.member;
    let identity = Arc::new(identity);
    let node = MemberNode {
        name: options.name.clone(),
        peer_address: options.peer_address.clone(),
        api_address: options.api_address.clone(),
        client_address: options.client_address.clone(),
        version: options.tuning.level,
    };
    let transport = environment.transport(&options)?;
    let stall_detector = Arc::new(StallDetector::new(options.timing.election_max));
    let peers = Peers::new(
        identity.clone(),
        node.clone(),
        options.tuning.snapshot_rate,
        transport,
        stall_detector.clone(),
        &tasks,
    );
    if log.read_meta(FORGOTTEN)?.is_some() {
        peers.acknowledgements().exclude(member);
    }
    let raft = Raft::new(member.0, Arc::new(config), peers.clone(), log.clone(), machine)
        .await
        .map_err(|error| Error::Storage(io::Error::other(error)))?;
    // Wait until openraft's core runs. Only then can the loaded membership be read.
    raft.with_raft_state(|_| ()).await.map_err(|error| Error::Storage(io::Error::other(error)))?;
    let (read_indexes, read_index_queue) = ReadIndexes::new();
    let (batching, proposals) = batching::queue();
    let inner = Arc::new(Inner {
        raft,
        state,
        log,
        sequencer: Sequencer::new(member, boot),
        peers,
        leadership: watch::Sender::default(),
        fence: watch::Sender::new(None),
        isolated: watch::Sender::default(),
        stall_detector,
        handover: Handover::default(),
        membership: tokio::sync::Mutex::default(),
        read_indexes,
        batching,
        health: health::Health::default(),
        reserve: Reserve::default(),
        corruption: Corruption::new(corrupt),
        topics: super::topics::Topics::default(),
        ready: tokio::sync::OnceCell::new(),
        tasks: tasks.clone(),
        runtime: Mutex::new(None),
        version_limit: VersionLimit::new(options.tuning.cluster_version_max),
        identity,
    });
    environment
        .serve(Service::new(inner.clone(), inner.service_parts(), &tasks), &options, &tasks)
        .await?;
    if options.start == Start::Bootstrap {
        let version = inner.version_limit.cap(node.version);
        initialize(&inner.raft, member, &MemberNode { version, ..node.clone() }).await?;
    }
    tracing::info!(
        member = %member, cluster = format!("{:016x}", inner.identity.cluster().map_or(0, |c| c.id)),
        boot, revision = %inner.state.applied().revision, "store started"
    );
    tasks.spawn(TaskKind::vital("raft"), leadership::follow(inner.clone(), tasks.shutdown()));
    tasks.spawn_infallible(
        TaskKind::vital("read index"),
        super::read_index::run(inner.clone(), read_index_queue, tasks.shutdown()),
    );
    tasks.spawn_infallible(
        TaskKind::vital("batching"),
        batching::run(inner.clone(), proposals, callers, tasks.shutdown()),
    );
    tasks.spawn(TaskKind::vital("lease keeper"), leases::run(inner.clone(), tasks.shutdown()));
    start_maintenance(&inner, &options, &tasks);
    membership::start(&inner, node, options.tuning, &tasks);
    Ok(inner)
}

impl Inner {
    fn service_parts(&self) -> ServiceContext {
        ServiceContext {
            identity: self.identity.clone(),
            raft: self.raft.clone(),
            log: self.log.clone(),
            state: self.state.clone(),
            peers: self.peers.clone(),
            leadership: self.leadership.subscribe(),
            stall_detector: self.stall_detector.clone(),
        }
    }
}

/// Starts the tasks that maintain this member.
fn start_maintenance(inner: &Arc<Inner>, options: &Options, tasks: &Tasks) {
    tasks.spawn_infallible(
        TaskKind::vital("election timeouts"),
        election_timeouts::run(inner.clone(), options.timing, tasks.shutdown()),
    );
    tasks.spawn_infallible(
        TaskKind::vital("retention"),
        retention::run(inner.clone(), options.tuning.retention, tasks.shutdown()),
    );
    tasks.spawn(TaskKind::vital("compactor"), compactor::run(inner.clone(), tasks.shutdown()));
    let alarm = inner.state.db().alarm();
    tasks.spawn(TaskKind::vital("state's disk"), stop_on_corruption(alarm, tasks.shutdown()));
    let probe = health::SpaceProbe::new(options.data_dir.clone(), &options.tuning);
    let lease = options.timing.election_max;
    tasks.spawn_infallible(
        TaskKind::vital("health"),
        health::run(inner.clone(), probe, lease, tasks.shutdown()),
    );
    tasks.spawn_infallible(
        TaskKind::vital("log's bound"),
        log_bound::run(inner.clone(), options.tuning.log_bytes, tasks.shutdown()),
    );
    tasks.spawn_infallible(
        TaskKind::vital("reclaimer"),
        Reclaimer::new(inner.clone(), options).run(tasks.shutdown()),
    );
    tasks.spawn_infallible(
        TaskKind::vital("hash check"),
        hash_check::run(inner.clone(), options.tuning.compare_every, tasks.shutdown()),
    );
}

/// Makes this member the first voter of its cluster, unless that was done before.
async fn initialize(raft: &Raft, member: MemberId, node: &MemberNode) -> Result<(), Error> {
    let storage = |error: String| Error::Storage(io::Error::other(error));
    if raft.is_initialized().await.map_err(|error| storage(error.to_string()))? {
        return Ok(());
    }
    let members = std::collections::BTreeMap::from([(member.0, node.clone())]);
    raft.initialize(members).await.map_err(|error| storage(error.to_string()))
}
