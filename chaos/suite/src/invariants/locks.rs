//! A client may rely on a lock from the response until it unlocks, or its lease may have expired.

use super::{Invariant, Violation};
use crate::history::{History, Lock};

pub(crate) const INVARIANT: Invariant = Invariant {
    name: "locks",
    description: "no two clients hold a lock at the same time",
    observations: |history| history.locks.len(),
    check,
};

fn check(history: &History) -> Vec<Violation> {
    let mut locks: Vec<&Lock> = history.locks.iter().collect();
    // A restore forgets who has the lock.
    locks.sort_by(|a, b| a.generation.cmp(&b.generation).then(a.acquired.total_cmp(&b.acquired)));
    let overlap = |pair: &[&Lock]| {
        let (first, second) = (pair[0], pair[1]);
        let shared = first.released.min(second.released) - second.acquired;
        (first.generation == second.generation && shared > 0.0).then(|| {
            Violation::new(second.acquired, format!("two clients held the lock for {shared:.2} s"))
                .with(pair.iter().map(|lock| format!("{lock:.3?}")))
        })
    };
    locks.windows(2).filter_map(overlap).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariants::assert_finds;

    #[test]
    fn periods_of_one_generation_do_not_overlap() {
        let lock = |generation, acquired, released| Lock {
            generation,
            acquired,
            released,
            ..Lock::default()
        };
        for (other, expected) in [
            (lock(0, 6.0, 7.0), ""),
            (lock(0, 1.0, 3.0), ""),
            (lock(1, 5.0, 7.0), ""),
            (lock(0, 5.5, 7.0), "for 0.50 s"),
            (lock(0, 1.0, 9.0), "for 2.00 s"),
        ] {
            let locks = vec![lock(0, 4.0, 6.0), other];
            assert_finds(&INVARIANT, &History { locks, ..History::default() }, expected);
        }
    }
}
