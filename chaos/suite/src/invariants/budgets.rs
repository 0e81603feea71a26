//! Evictions through different servers do not use the same allowed disruption twice.

use super::{Invariant, Violation};
use crate::history::{Budget, History, Injected};

pub(crate) const INVARIANT: Invariant = Invariant {
    name: "budgets",
    description: "evictions leave as many ready pods as their PodDisruptionBudget asks for",
    observations: |history| history.budgets.len(),
    check,
};

fn check(history: &History) -> Vec<Violation> {
    let exceeded = |lists: &[Budget]| {
        let (before, after) = (&lists[0], &lists[1]);
        let (left, wanted) = (after.ready.len(), after.min_available);
        let explains = |fault: &Injected| sets_clock(fault) && fault.overlaps(before.at, after.at);
        let is_excused =
            before.generation != after.generation || history.faults.iter().any(explains);
        (left < wanted.min(before.ready.len()) && !is_excused).then(|| {
            Violation::new(after.at, format!("evictions left {left} of at least {wanted} pods"))
                .with(lists.iter().map(|list| format!("{list:.3?}")))
        })
    };
    history.budgets.windows(2).filter_map(exceeded).collect()
}

/// As in Kubernetes, a granted eviction stops counting after two minutes by the wall clock.
fn sets_clock(Injected { fault, .. }: &Injected) -> bool {
    fault.starts_with("clock-") || fault == "certificate-rotation"
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{history::text::fault, invariants::assert_finds};

    #[test]
    fn the_count_does_not_fall_below_the_minimum() {
        let list = |generation, count| Budget {
            at: 1.0,
            generation,
            min_available: 2,
            ready: vec![String::new(); count],
        };
        for (before, after, name, expected) in [
            (3, list(0, 2), "kill", ""),
            (0, list(0, 1), "kill", ""),
            (3, list(1, 1), "restore", ""),
            (3, list(0, 1), "clock-jump", ""),
            (3, list(0, 1), "kill", "left 1 of at least 2"),
            (1, list(0, 0), "kill", "left 0 of at least 2"),
        ] {
            let budgets = vec![list(0, before), after];
            let faults = vec![Injected { fault: name.into(), ..fault(0.0, 2.0, &[]) }];
            assert_finds(&INVARIANT, &History { budgets, faults, ..History::default() }, expected);
        }
    }
}
