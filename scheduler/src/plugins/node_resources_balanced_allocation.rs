//! NodeResourcesBalancedAllocation: prefers nodes on which the usage of CPU and memory, or of the
//! profile's resources, becomes balanced.

use super::{Normalize, Plugin, PreScore, SCORE_MAX, ScorePlugin};
use crate::{node::NodeInfo, pod::PodInfo, resources::ResourceName, snapshot::Snapshot};

/// The unit of fractions, which are computed as integers.
const WHOLE: i64 = 1_000_000;

pub(super) struct NodeResourcesBalancedAllocation;

impl Plugin for NodeResourcesBalancedAllocation {
    fn name(&self) -> &'static str {
        "NodeResourcesBalancedAllocation"
    }
}

impl ScorePlugin for NodeResourcesBalancedAllocation {
    fn score<'a>(&'a self, pod: &'a PodInfo, snapshot: &'a Snapshot, _: &[usize]) -> PreScore<'a> {
        let asked = pod.requested();
        if let Some(listed) = &snapshot.profile(pod).balanced_resources {
            let listed = listed.iter().filter(|name| name.matters_to(asked));
            let amounts: Vec<_> = listed.map(|name| (name, name.amount(asked))).collect();
            if amounts.iter().all(|(_, amount)| *amount == 0) {
                return PreScore::Skip;
            }
            let balance = move |node: &NodeInfo| {
                let without = amounts.iter().map(|(name, _)| (*name, 0));
                improvement(
                    deviation_of(node, without),
                    deviation_of(node, amounts.iter().copied()),
                )
            };
            return PreScore::Each(Box::new(balance), Normalize::None);
        }
        if asked.milli_cpu == 0 && asked.memory == 0 {
            return PreScore::Skip;
        }
        PreScore::Each(Box::new(move |node| balance(pod, node)), Normalize::None)
    }
}

/// How balanced the node would be with the pod, compared to without it. 75 means no change.
fn balance(pod: &PodInfo, node: &NodeInfo) -> i64 {
    let asked = pod.requested();
    let with = deviation(node, asked.milli_cpu, asked.memory);
    let without = deviation(node, 0, 0);
    improvement(without, with)
}

fn improvement(without: i64, with: i64) -> i64 {
    let half = WHOLE / 2;
    let score = half + (half + without - with) / 2;
    (score * SCORE_MAX / WHOLE).clamp(0, SCORE_MAX)
}

/// Standard deviation of the two used fractions: half their distance.
fn deviation(node: &NodeInfo, cpu: i64, memory: i64) -> i64 {
    let offered = &node.summary.allocatable;
    let cpu = fraction(node.requested.milli_cpu.saturating_add(cpu), offered.milli_cpu);
    let memory = fraction(node.requested.memory.saturating_add(memory), offered.memory);
    match (cpu, memory) {
        (Some(cpu), Some(memory)) => (cpu - memory).abs() / 2,
        _ => 0,
    }
}

/// Returns the standard deviation of the given resources' utilization after adding their amounts.
fn deviation_of<'a>(node: &NodeInfo, added: impl Iterator<Item = (&'a ResourceName, i64)>) -> i64 {
    let fractions = added.filter_map(|(name, amount)| {
        let used = name.amount(&node.requested).saturating_add(amount);
        fraction(used, name.amount(&node.summary.allocatable))
    });
    let (count, sum, squares) =
        fractions.fold((0, 0, 0), |(count, sum, squares), x| (count + 1, sum + x, squares + x * x));
    if count == 0 { 0 } else { (squares / count - (sum / count).pow(2)).max(0).isqrt() }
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
    fn scores_have_the_range_of_kubernetes() {
        let worst = WHOLE / 2;
        assert_eq!(
            [improvement(0, worst), improvement(7, 7), improvement(worst, 0)],
            [50, 75, 100]
        );
    }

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
