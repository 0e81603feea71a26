//! What may differ from the old cluster at each stage of a move, and what Kontiki may warn of.

use super::objects::Difference;

/// Who serves the cluster, and how far the move has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// The old cluster, which nothing has stopped.
    Untouched,
    /// The old cluster, after the way back.
    Returned,
    /// The server of a rehearsal.
    Rehearsed,
    /// Kontiki, with some nodes that are not taken over.
    Waiting,
    TakenOver,
    Finished,
    /// Upstream's control plane, from an export.
    Exported,
}

use Stage::{Exported, Finished, Rehearsed, Returned, TakenOver, Untouched, Waiting};

const ALWAYS: &[Stage] = &[Untouched, Returned, Rehearsed, Waiting, TakenOver, Finished, Exported];
const IMPORTED: &[Stage] = &[Rehearsed, Waiting, TakenOver, Finished, Exported];

/// Each row has stages, objects and their changes. `*` stands for any text, and `|` separates
/// alternatives.
#[rustfmt::skip]
const DIFFERENCES: &[(&[Stage], &str, &str)] = &[
    (ALWAYS, "Lease *", "/spec/*"),
    (IMPORTED, "Node *", "/spec/taints"),
];

/// Parts of the warnings that a move explains.
const WARNINGS: &[&str] = &[];

impl Stage {
    pub(super) fn explains(self, difference: &Difference) -> bool {
        DIFFERENCES.iter().any(|(stages, objects, changes)| {
            stages.contains(&self)
                && matches(objects, &difference.object)
                && matches(changes, &difference.change)
        })
    }
}

/// Whether a line of Kontiki's log is a warning or an error that a move does not explain.
pub(super) fn is_alarming(line: &str) -> bool {
    let is_severe =
        [" WARN ", " ERROR ", "panicked", "systemctl: "].iter().any(|mark| line.contains(mark));
    is_severe && !WARNINGS.iter().any(|warning| line.contains(warning))
}

fn matches(alternatives: &str, text: &str) -> bool {
    alternatives.split('|').any(|pattern| matches_pattern(pattern, text))
}

fn matches_pattern(pattern: &str, text: &str) -> bool {
    let Some((prefix, rest)) = pattern.split_once('*') else { return pattern == text };
    let Some(text) = text.strip_prefix(prefix) else { return false };
    (0..=text.len()).filter_map(|start| text.get(start..)).any(|end| matches_pattern(rest, end))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_covers_the_whole_text() {
        assert!(matches("Job a|Pod */etcd-*", "Pod kube-system/etcd-c1"));
        assert!(!matches("Pod */etcd", "Pod kube-system/etcd-c1"));
        assert!(!matches("Role *", "ClusterRole view"));
    }
}
