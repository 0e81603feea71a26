//! A garbage collector whose caches are behind must not take an owner for absent. That it collects
//! every orphan is checked by `cleanup`.

use super::{Invariant, Violation};
use crate::history::History;

pub(crate) const INVARIANT: Invariant = Invariant {
    name: "owners",
    description: "no object is collected as garbage while its owner exists",
    observations: |history| history.owners.iter().map(|list| list.referenced.len()).sum(),
    check,
};

fn check(history: &History) -> Vec<Violation> {
    let mut violations = Vec::new();
    for lists in history.owners.windows(2) {
        let (before, after) = (&lists[0], &lists[1]);
        for uid in before.referenced.difference(&after.referenced) {
            if after.active.contains(uid) && before.generation == after.generation {
                let message =
                    format!("the dependent of {uid} is gone, but its owner is not deleted");
                let evidence = lists.iter().map(|list| format!("{list:.3?}"));
                violations.push(Violation::new(after.at, message).with(evidence));
            }
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::{history::Owners, invariants::assert_finds};

    #[test]
    fn a_dependent_goes_only_with_its_owner() {
        let one = || BTreeSet::from(["a".to_owned()]);
        let both = || Owners { referenced: one(), active: one(), ..Owners::default() };
        for (after, expected) in [
            (both(), ""),
            (Owners::default(), ""),
            (Owners { deleting: one(), ..Owners::default() }, ""),
            (Owners { active: one(), generation: 1, ..Owners::default() }, ""),
            (Owners { active: one(), ..Owners::default() }, "the dependent of a is gone"),
        ] {
            let owners = vec![both(), after];
            assert_finds(&INVARIANT, &History { owners, ..History::default() }, expected);
        }
    }
}
