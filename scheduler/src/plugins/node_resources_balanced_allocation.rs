//! NodeResourcesBalancedAllocation: prefers nodes whose CPU and memory usage become balanced.

use super::{Normalize, Plugin, PreScore, SCORE_MAX, ScorePlugin};
use crate::{node::NodeInfo, pod::PodInfo, snapshot::Snapshot};

/// The unit of fractions, which are computed as integers.
const WHOLE: i64 = 1_000_000;

pub(super) struct NodeResourcesBalancedAllocation;

impl Plugin for NodeResourcesBalancedAllocation {
    fn name(&self) -> &'static str {
        "NodeResourcesBalancedAllocation"
    }
}

impl ScorePlugin for NodeResourcesBalancedAllocation {
    fn score<'a>(&'a self, pod: &'a PodInfo, _: &'a Snapshot, _: &[usize]) -> PreScore<'a> {
        let asked = pod.requested();
        if asked.milli_cpu == 0 && asked.memory == 0 {
            return PreScore::Skip;
        }
        PreScore::Each(Box::new(move |node| balance(pod, node)), Normalize::None)
    }
}

/// How balanced the node would be with the pod, compared to without it. 50 means no change.
fn balance(pod: &PodInfo, node: &NodeInfo) -> i64 {
    let asked = pod.requested();
    let with = deviation(node, asked.milli_cpu, asked.memory);
    let without = deviation(node, 0, 0);
    let half = WHOLE / 2;
    let score = half + (without - with);
    (score * SCORE_MAX / WHOLE).clamp(0, SCORE_MAX)
}

/// Standard deviation of the two used fractions: half their distance.
fn deviation(node: &NodeInfo, cpu: i64, memory: i64) -> i64 {
    let offered = &node.summary.allocatable;
    let cpu = fraction(node.requested.milli_cpu + cpu, offered.milli_cpu);
    let memory = fraction(node.requested.memory + memory, offered.memory);
    match (cpu, memory) {
        (Some(cpu), Some(memory)) => (cpu - memory).abs() / 2,
        _ => 0,
    }
}

/// The used fraction, if anything is offered.
fn fraction(used: i64, offered: i64) -> Option<i64> {
    (offered > 0).then(|| {
        let used = used.clamp(0, offered);
        // Dividing 128 bits is several times slower, and only needed beyond 9 TB.
        let wide = || i128::from(used) * i128::from(WHOLE) / i128::from(offered);
        let narrow = used.checked_mul(WHOLE).map(|scaled| scaled / offered);
        narrow.unwrap_or_else(|| i64::try_from(wide()).unwrap_or(WHOLE))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fractions_of_any_size() {
        for (used, offered, expected) in [
            (1, 0, None),
            (1, 4, Some(250_000)),
            (5, 4, Some(WHOLE)),
            (1 << 60, 1 << 62, Some(250_000)),
        ] {
            assert_eq!(fraction(used, offered), expected, "{used} of {offered}");
        }
    }
}
