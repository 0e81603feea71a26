//! The Election service: the first entry in the queue of a name is the leader, and its key holds
//! the proclaimed value.

use std::pin::Pin;

use bytes::Bytes;
use futures::Stream;
use tonic::{Request, Response, Status};

use super::{
    api::until,
    errors,
    proto::v3electionpb::{
        CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse,
        ProclaimRequest, ProclaimResponse, ResignRequest, ResignResponse,
        election_server::Election,
    },
    queue::{self, QueueEntry, Queues},
    responses::key_value,
};
use crate::{
    types::{
        Delete, KeyRange, KeyValue, LeaseId, Op, Put, Revision, WatchBatch, WatchEvent,
        WatchEventKind,
    },
    watch::Watch,
};

pub(super) struct ElectionService(pub(super) Queues);

/// Parses the key that identifies a leader.
fn parse_leader_key(leader: Option<LeaderKey>) -> Result<(LeaderKey, Revision), Status> {
    let leader = leader.ok_or(errors::MISSING_LEADER_KEY)?;
    let turn = Revision(u64::try_from(leader.rev).unwrap_or_default());
    Ok((leader, turn))
}

impl ElectionService {
    /// Updates the value of an entry; refused if the entry belongs to another lease by now.
    async fn update_value(
        &self,
        key: Bytes,
        turn: Revision,
        lease: LeaseId,
        value: Bytes,
    ) -> Result<Revision, Status> {
        let put = Put { lease: Some(lease), ..Put::new(key.clone(), value) };
        match self.0.change(key, turn, Op::Put(put)).await? {
            (revision, true) => Ok(revision),
            (_, false) => Err(errors::NOT_ELECTED.into()),
        }
    }

    /// Updates the value if the lease has an entry already; if that fails, the entry is withdrawn.
    async fn set_value(
        &self,
        entry: &mut QueueEntry,
        lease: LeaseId,
        value: Bytes,
    ) -> Result<(), Status> {
        if entry.existing_value.as_ref().is_some_and(|found| *found != value) {
            let values = self.update_value(entry.key.clone(), entry.created, lease, value).await;
            entry.keep = values.is_ok();
            values?;
        }
        Ok(())
    }
}

#[tonic::async_trait]
impl Election for ElectionService {
    type ObserveStream = Pin<Box<dyn Stream<Item = Result<LeaderResponse, Status>> + Send>>;

    async fn campaign(
        &self,
        request: Request<CampaignRequest>,
    ) -> Result<Response<CampaignResponse>, Status> {
        let ElectionService(queues) = self;
        queues.api.check_leader(&request)?;
        let CampaignRequest { name, lease, value } = request.into_inner();
        let lease = queues.lease(lease).await?;
        let mut entry = queues.enter(&name, lease, value.clone()).await?;
        self.set_value(&mut entry, lease, value).await?;
        let revision = queues.wait(&name, &entry).await?;
        entry.keep = true;
        let rev = i64::try_from(entry.created.0).unwrap_or(i64::MAX);
        let leader = LeaderKey { name, key: entry.key.clone(), rev, lease: lease.0 };
        let header = queues.api.header(revision);
        Ok(Response::new(CampaignResponse { header, leader: Some(leader) }))
    }

    async fn proclaim(
        &self,
        request: Request<ProclaimRequest>,
    ) -> Result<Response<ProclaimResponse>, Status> {
        let api = &self.0.api;
        api.check_leader(&request)?;
        let ProclaimRequest { leader, value } = request.into_inner();
        let (leader, turn) = parse_leader_key(leader)?;
        let revision = self.update_value(leader.key, turn, LeaseId(leader.lease), value).await?;
        Ok(Response::new(ProclaimResponse { header: api.header(revision) }))
    }

    async fn leader(
        &self,
        request: Request<LeaderRequest>,
    ) -> Result<Response<LeaderResponse>, Status> {
        let ElectionService(queues) = self;
        queues.api.check_leader(&request)?;
        let (revision, leader) = queues.head(&request.into_inner().name).await?;
        let kv = Some(key_value(leader.ok_or(errors::NO_ELECTED_LEADER)?));
        Ok(Response::new(LeaderResponse { header: queues.api.header(revision), kv }))
    }

    async fn observe(
        &self,
        request: Request<LeaderRequest>,
    ) -> Result<Response<Self::ObserveStream>, Status> {
        let ElectionService(queues) = self;
        let wants_leader = queues.api.check_leader(&request)?;
        let name = request.into_inner().name;
        let observer = Observer { queues: queues.clone(), name, follows: None };
        let responses = futures::stream::try_unfold(observer, async |mut observer| {
            let responses = observer.next().await?;
            Ok::<_, Status>(Some((responses, observer)))
        });
        Ok(Response::new(Box::pin(until(responses, queues.api.clone().ended(wants_leader)))))
    }

    async fn resign(
        &self,
        request: Request<ResignRequest>,
    ) -> Result<Response<ResignResponse>, Status> {
        let ElectionService(queues) = self;
        queues.api.check_leader(&request)?;
        let (leader, turn) = parse_leader_key(request.into_inner().leader)?;
        let delete = Op::Delete(Delete::new(KeyRange::key(leader.key.clone())));
        // Without an entry there is nothing to resign from.
        let (revision, _) = queues.change(leader.key, turn, delete).await?;
        Ok(Response::new(ResignResponse { header: queues.api.header(revision) }))
    }
}

/// Follows the leaders of a name and their values.
struct Observer {
    queues: Queues,
    name: Bytes,
    /// The watch for the current leader's value, and values that were not returned yet.
    follows: Option<(Watch, std::collections::VecDeque<KeyValue>)>,
}

impl Observer {
    async fn next(&mut self) -> Result<LeaderResponse, Status> {
        loop {
            let Some((watch, values)) = &mut self.follows else {
                return self.find().await;
            };
            if let Some(kv) = values.pop_front() {
                let header = self.queues.api.header(kv.mod_revision);
                return Ok(LeaderResponse { header, kv: Some(key_value(kv)) });
            }
            let Some(WatchBatch { events, .. }) = queue::next(watch).await? else {
                self.follows = None;
                continue;
            };
            for WatchEvent { kind, kv, .. } in events {
                match kind {
                    WatchEventKind::Put => values.push_back(kv),
                    WatchEventKind::Delete => {
                        self.follows = None;
                        break;
                    }
                }
            }
        }
    }

    /// Finds the leader, or waits for one.
    async fn find(&mut self) -> Result<LeaderResponse, Status> {
        let (revision, leader) = self.queues.head(&self.name).await?;
        let (revision, leader) = match leader {
            Some(leader) => (revision, leader),
            None => self.first(Revision(revision.0 + 1)).await?,
        };
        let next = Revision(revision.0 + 1);
        let watch = self.queues.watch(KeyRange::key(leader.key.clone()), next).await?;
        self.follows = Some((watch, std::collections::VecDeque::new()));
        let header = self.queues.api.header(revision);
        Ok(LeaderResponse { header, kv: Some(key_value(leader)) })
    }

    /// The first entry that is created from `from` on.
    async fn first(&self, from: Revision) -> Result<(Revision, KeyValue), Status> {
        let mut watch = self.queues.watch(queue::entries(&self.name), from).await?;
        loop {
            let Some(batch) = queue::next(&mut watch).await? else {
                return Err(errors::COMPACTED.into());
            };
            let mut puts =
                batch.events.into_iter().filter(|event| event.kind == WatchEventKind::Put);
            if let Some(event) = puts.next() {
                return Ok((event.kv.mod_revision, event.kv));
            }
        }
    }
}
