//! Finds the backup that a user means by `latest`, a time or a name.

use anyhow::{Context, Result, bail};
use jiff::Timestamp;

use super::{
    destination::Destination,
    inventory::Inventory,
    line::Line,
    name::{Name, Stored},
};

/// Whether a text is `latest`, a time or a name.
pub(crate) fn is_selector(text: &str) -> bool {
    fitting(&[], text).is_ok()
}

/// Selects a backup for a running cluster. Only an exact name can select a backup outside its line.
pub(crate) fn in_line(all: &[Stored], wanted: &str, line: &Line) -> Result<Stored> {
    let is_name = Name::parse(wanted).is_some();
    let fitting = fitting(all, wanted)?.into_iter();
    let found = fitting.filter(|stored| is_name || line.contains(&stored.name)).max();
    found.with_context(|| missing(all, wanted))
}

/// Selects among backups that are sorted by age.
pub(super) fn last(all: &[Stored], wanted: &str) -> Result<Stored> {
    fitting(all, wanted)?.pop().with_context(|| missing(all, wanted))
}

/// Selects a backup for a machine that has no cluster yet.
pub(crate) async fn at_destination(destination: &Destination, wanted: &str) -> Result<Stored> {
    let all = Inventory::read(destination).await?.backups;
    let mut ends = Vec::new();
    for generation in fitting(&all, wanted)?.chunk_by(|a, b| a.name.has_origin_of(&b.name)) {
        let newest = generation[generation.len() - 1];
        ends.push((newest, Line::read_for_backup(destination, &newest.name).await?));
    }
    end_of_chain(&ends, wanted)?.with_context(|| missing(&all, wanted))
}

/// Returns the backup that descends from all others in `ends`, which has the newest backup of each
/// generation. Fails if the lines have diverged.
fn end_of_chain(ends: &[(Stored, Line)], wanted: &str) -> Result<Option<Stored>> {
    let is_continued = |name: &Name| {
        ends.iter().any(|(other, line)| {
            // Without a recorded fork, only timestamps show whether the ancestor kept running after
            // the restore.
            let is_ancestor =
                line.surely_contains(name) || (line.contains(name) && name.time <= other.name.time);
            is_ancestor && !line.is_own(name)
        })
    };
    let heads: Vec<Stored> =
        ends.iter().map(|(newest, _)| *newest).filter(|end| !is_continued(&end.name)).collect();
    if let [first, _, ..] = heads[..] {
        let is_one_cluster = heads.iter().all(|head| head.name.cluster == first.name.cluster);
        let what = if is_one_cluster { "lines, which a restore has forked" } else { "clusters" };
        let names: Vec<String> = heads.iter().map(|head| head.name.to_string()).collect();
        bail!("{wanted:?} fits backups of several {what}; give one of {}", names.join(", "));
    }
    Ok(heads.first().copied())
}

fn fitting(all: &[Stored], wanted: &str) -> Result<Vec<Stored>> {
    if let Some(name) = Name::parse(wanted) {
        return Ok(all.iter().copied().filter(|stored| stored.name == name).collect());
    }
    let limit = if wanted == "latest" { Some(Timestamp::MAX) } else { wanted.parse().ok() };
    let limit = limit.with_context(|| {
        format!("{wanted:?} is not `latest`, a time such as 20260102T030405Z, or a backup's name")
    })?;
    Ok(all.iter().copied().filter(|stored| stored.name.time <= limit).collect())
}

fn missing(all: &[Stored], wanted: &str) -> String {
    format!("there is no backup for {wanted:?}. {}", overview(all))
}

/// Describes the available backups for an error message. `all` must be sorted.
pub(crate) fn overview(all: &[Stored]) -> String {
    if all.is_empty() {
        return "There are no backups".to_owned();
    }
    let generations = all.chunk_by(|a, b| a.name.has_origin_of(&b.name));
    let spans =
        generations.map(|span| format!("from {} to {}", span[0].name, span[span.len() - 1].name));
    format!("There are backups {}", spans.collect::<Vec<_>>().join(", and "))
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHILD: u64 = 2_000_000_009;
    const SISTER: u64 = 2_000_000_003;

    fn stored(cluster: u64, generation: u64, revision: u64, day: u8) -> Stored {
        let time = format!("2026-01-{day:02}T00:00:00Z").parse().unwrap();
        Stored { name: Name { cluster, generation, revision, time }, bytes: 0 }
    }

    fn outcome(found: Result<Stored>) -> String {
        match found {
            Ok(stored) => format!("revision {}", stored.name.revision),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn a_cluster_chooses_in_its_line_and_by_revision() {
        let all = [
            stored(1, 1, 1, 1),
            stored(1, 1, 2, 29),
            stored(1, 1, 3, 3),
            stored(1, SISTER, 4, 9),
            stored(1, CHILD, 5, 7),
            stored(2, 1, 6, 8),
        ];
        let original = Line::new(1, 1);
        let child = original.clone().fork(1, true, CHILD);
        for (wanted, line, expected) in [
            ("latest", &original, "revision 3"),
            ("latest", &child, "revision 5"),
            ("20260106T000000Z", &child, "revision 1"),
            ("2026-01-03T00:30:00+01:00", &original, "revision 1"),
            (&all[5].name.to_string(), &original, "revision 6"),
            ("latest", &Line::new(3, 1), "there is no backup"),
            ("20250101T000000Z", &original, "there is no backup"),
            ("../other", &original, "is not `latest`"),
        ] {
            let found = outcome(in_line(&all, wanted, line));
            assert!(found.contains(expected), "{wanted}: {found}");
        }
    }

    #[test]
    fn a_new_machine_follows_the_chain_and_asks_where_it_forks() {
        let root =
            |cluster, revision, day| (stored(cluster, 1, revision, day), Line::new(cluster, 1));
        let restored =
            |generation| (stored(1, generation, 9, 5), Line::new(1, 1).fork(2, true, generation));
        let unrecorded = |generation| (stored(1, generation, 9, 5), Line::new(1, generation));
        for (case, ends, expected) in [
            ("restored once", vec![root(1, 2, 20), restored(CHILD)], "revision 9"),
            ("the original lived on", vec![root(1, 3, 1), restored(CHILD)], "several lines"),
            ("sisters", vec![restored(SISTER), restored(CHILD)], "several lines"),
            ("restored by 0.3.0", vec![root(1, 3, 1), unrecorded(2)], "revision 9"),
            ("rehearsal of 0.3.0", vec![root(1, 3, 6), unrecorded(2)], "several lines"),
            ("the record is lost", vec![root(1, 2, 1), unrecorded(CHILD)], "several lines"),
            ("two clusters", vec![root(1, 1, 1), root(2, 1, 1)], "several clusters"),
        ] {
            let found = outcome(end_of_chain(&ends, "latest").map(Option::unwrap));
            assert!(found.contains(expected), "{case}: {found}");
        }
    }
}
