//! Checks that faults and replaced pods leave nothing behind that piles up.

use super::{Invariant, Violation};
use crate::history::{History, Resource, Usage};

pub(crate) const INVARIANT: Invariant = Invariant {
    name: "leaks",
    description: "memory, open files, mounts and rules end where they began",
    observations: |history| history.usage.len(),
    check,
};

/// A reboot hides a leak from the last measurement, so growth that lasts so many steps counts too.
const LASTING_STEPS: usize = 5;

fn check(history: &History) -> Vec<Violation> {
    let [first, .., last] = &history.usage[..] else { return Vec::new() };
    let find_leak = |resource| {
        let has_grown = |usage: &Usage| usage.exceeds(first, resource);
        let lasting =
            history.usage.windows(LASTING_STEPS).find(|steps| steps.iter().all(has_grown));
        let grown = if has_grown(last) { last } else { lasting?.first()? };
        let evidence = [first, grown].map(|usage| format!("{:?}", usage.amounts[&resource]));
        Some(Violation::new(grown.at, grown.describe_change(first, resource)).with(evidence))
    };
    Resource::ALL.into_iter().filter_map(find_leak).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariants::assert_finds;

    #[test]
    fn growth_counts_at_the_end_and_when_it_lasts() {
        for (resource, amounts, expected) in [
            (Resource::Mounts, vec![8, 9, 9, 9, 9, 8], ""),
            (Resource::Mounts, vec![8, 9, 9, 9, 9, 9, 8], "from 8 to 9 mounts"),
            (Resource::Rules, vec![100, 101], "101 rules"),
            (Resource::OpenFiles, vec![100, 115], ""),
            (Resource::OpenFiles, vec![100, 116], "116 open files"),
            (Resource::Memory, vec![100, 150], ""),
            (Resource::Memory, vec![100, 151], "151 MB"),
        ] {
            let measurement = |amount| Usage {
                at: 0.0,
                amounts: [(resource, [("s1".into(), amount)].into())].into(),
            };
            let usage = amounts.into_iter().map(measurement).collect();
            assert_finds(&INVARIANT, &History { usage, ..History::default() }, expected);
        }
    }
}
