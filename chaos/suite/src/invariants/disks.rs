//! Restarts and snapshots leave no files behind that pile up.

use super::{Invariant, Violation};
use crate::history::History;

pub(crate) const INVARIANT: Invariant = Invariant {
    name: "disks",
    description: "the data folder of a server stays below 500 MB",
    observations: |history| history.disks.len(),
    check,
};

/// Half of a server's disk.
const MEGABYTES_MAX: u64 = 500;

fn check(history: &History) -> Vec<Violation> {
    let too_large = history.disks.iter().filter(|(_, (_, size))| *size >= MEGABYTES_MAX);
    too_large
        .map(|(server, (at, size))| {
            Violation::new(*at, format!("the data folder of {server} had {size} MB"))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariants::assert_finds;

    #[test]
    fn the_largest_size_counts() {
        for (size, expected) in [(499, ""), (500, "s2 had 500 MB")] {
            let disks = [("s1".into(), (1.0, 40)), ("s2".into(), (2.0, size))].into();
            assert_finds(&INVARIANT, &History { disks, ..History::default() }, expected);
        }
    }
}
