//! The endpoints that list and change the members of the store.

use kontiki_api::Status;
use kontiki_base::query::Query;
use kontiki_raft::{Member, MemberId, MemberStatus};

use super::{Operations, store_status};
use crate::join::wire;

impl Operations {
    pub(super) fn member_list(&self) -> wire::MemberList {
        let leader = self.store.leadership().borrow().leader.map(|id| id.to_string());
        let mut members: Vec<wire::Member> =
            self.store.members().into_iter().map(to_wire).collect();
        members.sort_by(|a, b| a.name.cmp(&b.name));
        wire::MemberList { leader, members }
    }

    pub(super) async fn add_member(&self, member: wire::Member) -> Result<(), Status> {
        let witness = member.witness_address.as_deref().map(Member::client_address_of_witness);
        let member = Member {
            id: member_id(&member.id)?,
            name: member.name,
            peer_address: member.peer_address,
            api_address: member.api_address,
            client_address: witness.unwrap_or(member.client_address),
            voter: false,
        };
        tracing::info!("adding member {} ({:?})", member.id, member.name);
        self.store.add_member(member).await.map_err(|error| store_status(&error))
    }

    pub(super) async fn remove_member(&self, id: &str) -> Result<(), Status> {
        let id = member_id(id)?;
        tracing::info!("removing member {id}");
        self.store.remove_member(id).await.map_err(|error| store_status(&error))
    }

    /// Promotes or replaces a member, or transfers leadership. `what` is the request path after
    /// `MEMBERS_PATH`.
    pub(super) async fn change_member(&self, what: &str, query: &Query) -> Result<(), Status> {
        let argument = |name: &str| query.get(name).map(member_id).transpose();
        let changed = match what.split_once('/') {
            None if what == "leader" => {
                let to = argument("to")?;
                tracing::info!(?to, "moving leadership");
                self.store.move_leadership(to).await
            }
            Some((id, "promote")) => self.store.promote_member(member_id(id)?).await,
            Some((id, "replace")) => {
                let with = argument("with")?.ok_or_else(|| {
                    Status::bad_request("missing query parameter `with` (member ID)".to_owned())
                })?;
                self.store.replace_member(member_id(id)?, with).await
            }
            _ => return Err(Status::no_such_resource()),
        };
        changed.map_err(|error| store_status(&error))
    }

    pub(super) async fn member_statuses(&self) -> wire::MemberStatusList {
        let (_, voter_sets) = self.store.voter_sets();
        let statuses = self.store.member_statuses().await;
        let mut members: Vec<wire::MemberStatus> = statuses.into_iter().map(status).collect();
        members.sort_by(|a, b| a.member.name.cmp(&b.member.name));
        let ids = voter_sets
            .iter()
            .map(|voters| voters.iter().map(|id| MemberId(*id).to_string()).collect());
        let joint_voters = if voter_sets.len() > 1 { ids.collect() } else { Vec::new() };
        wire::MemberStatusList {
            cluster_version: self.store.cluster_version(),
            members,
            joint_voters,
        }
    }
}

fn status(status: MemberStatus) -> wire::MemberStatus {
    let MemberStatus { member, leads, is_stalled, report } = status;
    let problem = report.as_ref().err().cloned();
    wire::MemberStatus {
        member: to_wire(member),
        leader: leads,
        reachable: problem.is_none(),
        stalled: is_stalled,
        problem,
        report: report.ok().map(|report| wire::MemberReport {
            release: report.release,
            version: report.version,
            term: report.term,
            applied_index: report.applied_index,
            lag: report.lag,
            revision: report.revision.0,
            database_bytes: report.disk_bytes,
        }),
    }
}

fn to_wire(member: Member) -> wire::Member {
    let witness_address = member.witness_address().map(str::to_owned);
    wire::Member {
        id: member.id.to_string(),
        name: member.name,
        peer_address: member.peer_address,
        api_address: member.api_address,
        client_address: if witness_address.is_some() {
            String::new()
        } else {
            member.client_address
        },
        witness_address,
        voter: member.voter,
    }
}

fn member_id(text: &str) -> Result<MemberId, Status> {
    u64::from_str_radix(text, 16)
        .map(MemberId)
        .map_err(|_| Status::bad_request(format!("invalid member ID {text:?}")))
}
