//! Pure functions that find a server's former members and check that the other members have a
//! quorum.

use anyhow::{Result, ensure};

use crate::join::wire::{MemberStatus, MemberStatusList};

/// The identifiers by which a server's members are recognized.
pub(super) struct OwnIdentity<'a> {
    pub(super) name: &'a str,
    pub(super) peer_address: &'a str,
    /// The member id from the server's record, or empty if there is no record.
    pub(super) id: &'a str,
    /// The id of the new member that replaces the former members.
    pub(super) new_id: Option<&'a str>,
}

impl OwnIdentity<'_> {
    fn was(&self, status: &MemberStatus) -> bool {
        let member = &status.member;
        let matches = member.id == self.id
            || (member.name == self.name && member.peer_address == self.peer_address);
        // A matching member that is reachable while the new member runs here is another machine
        // with a copied configuration.
        matches && self.new_id.is_none_or(|new| member.id != new && !status.reachable)
    }
}

/// Returns this server's former member IDs. Fails unless the other members have a quorum and a
/// leader.
pub(super) fn former_members(
    list: &MemberStatusList,
    own: &OwnIdentity<'_>,
) -> Result<Vec<String>> {
    let (former, others): (Vec<&MemberStatus>, Vec<&MemberStatus>) =
        list.members.iter().partition(|status| own.was(status));
    let mut voter_sets = list.joint_voters.clone();
    if voter_sets.is_empty() {
        let voters = list.members.iter().filter(|status| status.member.voter);
        voter_sets.push(voters.map(|status| status.member.id.clone()).collect());
    }
    for ids in voter_sets {
        let voters = ids.len();
        let healthy = others.iter().filter(|status| status.is_healthy());
        let live = healthy.filter(|status| ids.contains(&status.member.id)).count();
        ensure!(live * 2 > voters, "only {live} of {voters} voters are left, which is no majority");
    }
    ensure!(
        others.iter().any(|status| status.leader && status.reachable),
        "none of the others leads"
    );
    Ok(former.into_iter().map(|status| status.member.id.clone()).collect())
}

#[cfg(test)]
mod tests {
    use kontiki_json::json;

    use super::*;

    /// Builds a member list. Each word has four characters: ID, name, address and role (`L` leader,
    /// `V` voter, `D` down, `S` stalled, `N` learner).
    fn list(members: &str) -> MemberStatusList {
        let member = |text: &str| {
            let [id, name, address, role] = [0, 1, 2, 3].map(|at| &text[at..=at]);
            json!({"id": id, "name": name, "peerAddress": address, "apiAddress": "",
                "voter": role != "N", "leader": role == "L", "reachable": role != "D",
                "stalled": role == "S"})
        };
        let members: Vec<_> = members.split(' ').map(member).collect();
        kontiki_json::from_value(json!({"clusterVersion": 5, "members": members})).unwrap()
    }

    #[test]
    fn only_own_members_are_given_up_and_only_with_a_quorum_of_the_others() {
        for (case, members, new_id, expected) in [
            ("damaged", "1axD 2byL 3czV", None, Some("1")),
            ("differs, and still runs", "1axV 2byL 3czV", None, Some("1")),
            ("has another address", "1awD 2byL 3czV", None, Some("1")),
            ("has lost its record", "7axD 2byL 3czV", Some("9"), Some("7")),
            ("a learner", "1axN 2byL", None, Some("1")),
            ("removed", "2byL 3czV", None, Some("")),
            ("another machine has its name", "7awD 2byL 3czV", None, Some("")),
            ("a copy of a running server", "1axV 2byL 3czV", Some("9"), Some("")),
            ("added before a crash", "9axD 2byL 3czV", Some("9"), Some("")),
            ("another one is down", "1axV 2byL 3czD", None, None),
            ("another one does not catch up", "1axD 2byL 3czS", None, None),
            ("two voters", "1axD 2byL", None, None),
            ("learners do not count", "1axD 2byL 3czN", None, None),
            ("still leads", "1axL 2byV 3czV", None, None),
        ] {
            let own = OwnIdentity { name: "a", peer_address: "x", id: "1", new_id };
            let found = former_members(&list(members), &own).ok().map(|ids| ids.join(" "));
            assert_eq!(found.as_deref(), expected, "{case}");
        }
    }

    #[test]
    fn changing_voters_need_a_majority_of_each_set() {
        let own = OwnIdentity { name: "a", peer_address: "x", id: "1", new_id: None };
        let mut joint = list("1axN 2byL 3czN");
        joint.joint_voters = kontiki_json::from_value(json!([["2"], ["1", "2", "3"]])).unwrap();
        assert_eq!(former_members(&joint, &own).unwrap(), ["1"]);
        joint.members[2].reachable = false;
        assert!(former_members(&joint, &own).unwrap_err().to_string().contains("1 of 3"));
    }
}
