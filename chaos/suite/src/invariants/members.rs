//! The members of the store agree with each other and with their own past.

use std::collections::BTreeMap;

use super::{Invariant, Violation};
use crate::history::{History, Member, generation};

pub(crate) const INVARIANT: Invariant = Invariant {
    name: "members",
    description: "one leader per term, revisions never go back, equal hashes at equal revisions",
    observations: |history| history.members.len() + history.hashes.len(),
    check,
};

fn check(history: &History) -> Vec<Violation> {
    let (mut latest, mut leaders, mut violations) = (BTreeMap::new(), BTreeMap::new(), Vec::new());
    for member in &history.members {
        let mut report = |message, other: &Member| {
            let evidence = [other, member].map(|member| format!("{member:.3?}"));
            violations.push(Violation::new(member.at, message).with(evidence));
        };
        if let Some(before) = latest.insert(member.id, member)
            && before.revision > member.revision
        {
            report(format!("the revision of {} went back", member.server), before);
        }
        // Terms begin again after a restore.
        let term = (generation(member.revision), member.term);
        if member.is_leader
            && let Some(other) = leaders.insert(term, member)
            && other.id != member.id
        {
            report(format!("term {} has two leaders", member.term), other);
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{history::RESTORE_INCREMENT, invariants::assert_finds};

    #[test]
    fn disagreements_are_found() {
        let leader = |id, term, revision| Member {
            id,
            term,
            revision,
            is_leader: true,
            ..Member::default()
        };
        for (second, hash, expected) in [
            (leader(2, 4, 9), 7, ""),
            (leader(2, 3, RESTORE_INCREMENT + 9), 7, ""),
            (leader(2, 3, 10), 7, "two leaders"),
            (leader(1, 4, 9), 7, "went back"),
            (leader(1, 3, 10), 8, "hashes differ"),
        ] {
            let hashes = [(10, [("s1".into(), 7), ("s2".into(), hash)].into())].into();
            let members = vec![leader(1, 3, 10), second];
            assert_finds(&INVARIANT, &History { members, hashes, ..History::default() }, expected);
        }
    }
}
