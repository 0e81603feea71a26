//! The Maintenance service: status and maintenance of one member.

use std::pin::Pin;

use futures::{Stream, StreamExt};
use tonic::{Request, Response, Status};

use super::{
    API_VERSION,
    api::{self, Api},
    errors::{self, status},
    proto::etcdserverpb::{
        AlarmMember, AlarmRequest, AlarmResponse, AlarmType, DefragmentRequest, DefragmentResponse,
        DowngradeRequest, DowngradeResponse, HashKvRequest, HashKvResponse, HashRequest,
        HashResponse, MoveLeaderRequest, MoveLeaderResponse, SnapshotRequest, SnapshotResponse,
        StatusRequest, StatusResponse, maintenance_server::Maintenance,
    },
};
use crate::{
    error::Error,
    store::Alarm,
    types::{MemberId, Revision},
};

pub(super) struct MaintenanceService(pub(super) Api);

/// etcd's hashes have 32 bits, the store's have 64.
fn fold(hash: u64) -> u32 {
    let (high, low) = (hash >> 32, hash & u64::from(u32::MAX));
    u32::try_from(high ^ low).unwrap_or_default()
}

/// The status for a failed transfer: etcd waits for the transferee, and then times out.
fn not_moved(error: Error) -> Status {
    match error {
        Error::Declined { reason } => errors::TRANSFER_TIMED_OUT.with_reason(reason),
        Error::Timeout { .. } => errors::TRANSFER_TIMED_OUT.into(),
        other => status(other),
    }
}

fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

#[tonic::async_trait]
impl Maintenance for MaintenanceService {
    /// Lists this member's alarms. They cannot be raised or disarmed by clients: they end with
    /// their cause.
    async fn alarm(
        &self,
        request: Request<AlarmRequest>,
    ) -> Result<Response<AlarmResponse>, Status> {
        self.0.check_leader(&request)?;
        let member_id = self.0.store.id().0;
        let alarms = self.0.store.alarms().into_iter().filter_map(|alarm| {
            let alarm = match alarm {
                Alarm::NoSpace => AlarmType::Nospace,
                Alarm::Corrupt => AlarmType::Corrupt,
                Alarm::SlowDisk => return None,
            };
            Some(AlarmMember { member_id, alarm: alarm.into() })
        });
        let alarms = alarms.collect();
        Ok(Response::new(AlarmResponse { header: self.0.header_now(), alarms }))
    }

    async fn status(&self, _: Request<StatusRequest>) -> Result<Response<StatusResponse>, Status> {
        let store = self.0.store.clone();
        let found = store.status();
        Ok(Response::new(StatusResponse {
            header: self.0.header(found.revision),
            version: API_VERSION.to_owned(),
            db_size: signed(found.db_bytes),
            leader: found.leader.map_or(0, |leader| leader.0),
            raft_index: found.raft_index,
            raft_term: found.raft_term,
            raft_applied_index: found.raft_applied,
            errors: found.errors,
            db_size_in_use: signed(found.db_bytes_in_use),
            is_learner: found.learner,
            storage_version: String::new(),
            db_size_quota: 0,
        }))
    }

    /// Does nothing: space is reclaimed continuously.
    async fn defragment(
        &self,
        _: Request<DefragmentRequest>,
    ) -> Result<Response<DefragmentResponse>, Status> {
        Ok(Response::new(DefragmentResponse { header: self.0.header_now() }))
    }

    async fn hash(&self, _: Request<HashRequest>) -> Result<Response<HashResponse>, Status> {
        let (revision, hash) = self.0.store.hash(None).await.map_err(status)?;
        Ok(Response::new(HashResponse { header: self.0.header(revision), hash: fold(hash) }))
    }

    async fn hash_kv(
        &self,
        request: Request<HashKvRequest>,
    ) -> Result<Response<HashKvResponse>, Status> {
        let at = u64::try_from(request.into_inner().revision).ok().filter(|at| *at > 0);
        let (revision, hash) = self.0.store.hash(at.map(Revision)).await.map_err(status)?;
        Ok(Response::new(HashKvResponse {
            header: self.0.header_now(),
            hash: fold(hash),
            compact_revision: signed(self.0.store.status().compact_revision.0),
            hash_revision: signed(revision.0),
        }))
    }

    type SnapshotStream = Pin<Box<dyn Stream<Item = Result<SnapshotResponse, Status>> + Send>>;

    async fn snapshot(
        &self,
        _: Request<SnapshotRequest>,
    ) -> Result<Response<Self::SnapshotStream>, Status> {
        let attachments = match &self.0.snapshot_attachments {
            Some(attachments) => attachments().await.map_err(Status::failed_precondition)?,
            None => Vec::new(),
        };
        let backup = self.0.store.backup(attachments).await.map_err(status)?;
        let (api, mut remaining) = (self.0.clone(), backup.bytes);
        let pieces = backup.map(move |piece| {
            let blob = piece.map_err(|error| errors::CORRUPT.with_reason(error))?;
            remaining = remaining.saturating_sub(blob.len() as u64);
            Ok(SnapshotResponse {
                header: api.header_now(),
                remaining_bytes: remaining,
                blob,
                version: API_VERSION.to_owned(),
            })
        });
        let ended = self.0.clone().ended(false);
        Ok(Response::new(Box::pin(api::until(pieces, ended))))
    }

    async fn move_leader(
        &self,
        request: Request<MoveLeaderRequest>,
    ) -> Result<Response<MoveLeaderResponse>, Status> {
        self.0.check_leader(&request)?;
        let target = MemberId(request.into_inner().target_id);
        let store = &self.0.store;
        if store.leadership().borrow().leader != Some(store.id()) {
            return Err(errors::NOT_LEADER.into());
        }
        let eligible = store.members().iter().any(|member| member.id == target && member.voter);
        if !eligible {
            return Err(errors::BAD_TRANSFEREE.into());
        }
        if target != store.id() {
            store.move_leadership(Some(target)).await.map_err(not_moved)?;
        }
        Ok(Response::new(MoveLeaderResponse { header: self.0.header_now() }))
    }

    async fn downgrade(
        &self,
        _: Request<DowngradeRequest>,
    ) -> Result<Response<DowngradeResponse>, Status> {
        Err(Status::unimplemented(
            "the store's own version is not etcd's: see `kontiki member list`",
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_transfer_has_etcds_error() {
        let declined = not_moved(Error::Declined { reason: "b does not answer".to_owned() });
        assert_eq!(declined.code(), tonic::Code::Unavailable);
        let text =
            "etcdserver: request timed out, leader transfer took too long: b does not answer";
        assert_eq!(declined.message(), text);
    }

    #[test]
    fn folded_hash_uses_all_bits() {
        assert_eq!(fold(0x0000_0001_0000_0002), 3);
        assert_ne!(fold(1 << 40), fold(1 << 41));
    }
}
