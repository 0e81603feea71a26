//! The members of the store agree with each other and with their own past.
//!
//! Openraft orders leaders by term and then by id: a leader can be followed by one with a higher id
//! in the same term.

use std::collections::BTreeMap;

use super::{Invariant, Violation};
use crate::history::{Effect, History, Member};

pub(crate) const INVARIANT: Invariant = Invariant {
    name: "members",
    description: "leaders and revisions never go back, equal hashes at equal revisions",
    observations: |history| history.members.len() + history.hashes.len(),
    check,
};

fn check(history: &History) -> Vec<Violation> {
    let (mut latest, mut with_leader, mut violations) =
        (BTreeMap::new(), BTreeMap::new(), Vec::new());
    for member in history.members.iter().filter(|member| !is_set_back(history, member)) {
        let mut report = |message, other: &Member| {
            let evidence = [other, member].map(|member| format!("{member:.3?}"));
            violations.push(Violation::new(member.at, message).with(evidence));
        };
        if let Some(before) = latest.insert(member.id, member)
            && before.revision > member.revision
        {
            report(format!("the revision of {} went back", member.server), before);
        }
        if member.leader != 0
            && let Some(before) = with_leader.insert(member.id, member)
            && before.leadership() > member.leadership()
        {
            report(format!("{} went back to an earlier leader", member.server), before);
        }
    }
    for (revision, hashes) in &history.hashes {
        if hashes.values().min() != hashes.values().max() {
            let message = format!("hashes differ at revision {revision}: {hashes:x?}");
            violations.push(Violation::new(history.ended, message));
        }
    }
    violations
}

fn is_set_back(history: &History, member: &Member) -> bool {
    history.faults.iter().any(|fault| {
        fault.effects.contains(&Effect::MemberSetBack)
            && fault.hosts.contains(&member.server)
            && fault.overlaps(member.at, member.at)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        history::{RESTORE_INCREMENT, text::fault},
        invariants::assert_finds,
    };

    #[test]
    fn a_member_goes_back_only_with_its_disk() {
        for (server, at, expected) in
            [("s1", 2.0, ""), ("s2", 2.0, "went back"), ("s1", 4.0, "went back")]
        {
            let status =
                |at, revision| Member { at, server: server.into(), revision, ..Member::default() };
            let members = vec![status(0.0, 10), status(at, 9)];
            let faults = vec![fault(1.0, 3.0, &[Effect::MemberSetBack])];
            assert_finds(&INVARIANT, &History { members, faults, ..History::default() }, expected);
        }
    }

    #[test]
    fn disagreements_are_found() {
        let status =
            |id, term, leader, revision| Member { id, term, leader, revision, ..Member::default() };
        for (second, hash, expected) in [
            (status(2, 2, 1, 9), 7, ""),
            (status(1, 4, 1, 10), 7, ""),
            (status(1, 3, 3, 10), 7, ""),
            (status(1, 3, 0, 10), 7, ""),
            (status(1, 1, 1, RESTORE_INCREMENT + 9), 7, ""),
            (status(1, 3, 1, 10), 7, "an earlier leader"),
            (status(1, 2, 3, 10), 7, "an earlier leader"),
            (status(1, 4, 2, 9), 7, "the revision of"),
            (status(1, 3, 2, 10), 8, "hashes differ"),
        ] {
            let hashes = [(10, [("s1".into(), 7), ("s2".into(), hash)].into())].into();
            let members = vec![status(1, 3, 2, 10), second];
            assert_finds(&INVARIANT, &History { members, hashes, ..History::default() }, expected);
        }
    }
}
