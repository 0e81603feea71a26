//! A watch delivers exactly the changes that are known from all other clients.

use super::{Invariant, Violation, changes::Changes};
use crate::history::{Delivery, History, Watch};

pub(crate) const INVARIANT: Invariant = Invariant {
    name: "watches",
    description: "every event once and in order, a transaction together, no bookmark ahead of events",
    observations: |history| history.watches.iter().map(|watch| watch.deliveries.len()).sum(),
    check,
};

fn check(history: &History) -> Vec<Violation> {
    let changes = Changes::gather(history);
    history.watches.iter().filter_map(|watch| first_violation(watch, &changes)).collect()
}

fn first_violation(watch: &Watch, changes: &Changes<'_>) -> Option<Violation> {
    let Watch { api, server, after, deliveries, .. } = watch;
    let mut position = *after;
    for (index, Delivery { at, revision, events }) in deliveries.iter().enumerate() {
        let violation = |what: String| {
            let message = format!("a watch of {api:?} on {server} after {after} {what}");
            let last = &deliveries[index.saturating_sub(2)..=index];
            Violation::new(*at, message).with(last.iter().map(|delivery| format!("{delivery:.3?}")))
        };
        if *revision == position && events.is_empty() {
            continue;
        }
        if *revision <= position {
            return Some(violation(format!("delivered revision {revision} after {position}")));
        }
        for (key, versions) in changes.for_api(*api) {
            let Some((due, change)) = versions.changes.range(position + 1..=*revision).next()
            else {
                continue;
            };
            let count = events.iter().filter(|event| due == revision && event.0 == key).count();
            if count != 1 {
                let verb = if count == 0 { "missed" } else { "repeated" };
                return Some(violation(format!("{verb} {key} at revision {due}")).with([change]));
            }
        }
        position = *revision;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{history::text::parse, invariants::assert_finds};

    #[test]
    fn watches_are_compared_with_all_known_changes() {
        for (watch, expected) in [
            ("watch 1 -> 2:a=7 3: 4:a=8,b=8 4: 6:a", ""),
            ("watch 2 -> 4:a=8,b=8", ""),
            ("watch 1 -> 4:a=8,b=8", "missed a at revision 2"),
            ("watch 1 -> 2:a=7 2:a=7", "revision 2 after 2"),
            ("watch 1 -> 2:a=7,a=7", "repeated a"),
            ("watch 2 -> 4:a=8 4:b=8", "missed b at revision 4"),
            ("watch 4 -> 6: 6:a", "missed a at revision 6"),
            ("watch 4 -> 3:", "revision 3 after 4"),
            ("watch 6 -> 7:b; watch 6 -> 8:", "missed b at revision 7"),
            ("restore 2; watch 6 -> 1000000003:", "missed a"),
        ] {
            let history = format!("put a 7 -> 2; put a,b 8 -> 4; delete a 4 -> 6; {watch}");
            assert_finds(&INVARIANT, &parse(&history), expected);
        }
    }
}
