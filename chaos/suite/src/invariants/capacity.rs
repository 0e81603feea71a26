//! Schedulers that follow each other do not give the same capacity away twice.

use super::{Invariant, Violation};
use crate::history::{History, Node};

pub(crate) const INVARIANT: Invariant = Invariant {
    name: "capacity",
    description: "the pods of a node never request more than it can allocate",
    observations: |history| history.objects.iter().map(|objects| objects.nodes.len()).sum(),
    check,
};

fn check(history: &History) -> Vec<Violation> {
    let mut violations = Vec::new();
    for objects in &history.objects {
        for Node { name, allocatable_millicores: limit, .. } in &objects.nodes {
            let pods = objects.pods.iter().filter(|pod| pod.node == *name && !pod.is_terminal);
            let requested: i64 = pods.clone().map(|pod| pod.requested_millicores).sum();
            if requested > *limit {
                let message = format!("pods on {name} request {requested}m of {limit}m CPU");
                violations
                    .push(Violation::new(objects.at, message).with(pods.map(|pod| &pod.name)));
            }
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        history::{Objects, Pod},
        invariants::assert_finds,
    };

    #[test]
    fn bound_pods_count_until_they_end() {
        let pod = |node: &str, is_terminal| Pod {
            node: node.into(),
            is_terminal,
            requested_millicores: 600,
            ..Pod::default()
        };
        for (second, expected) in
            [(pod("", false), ""), (pod("w1", true), ""), (pod("w1", false), "1200m of 1000m")]
        {
            let nodes = vec![Node {
                name: "w1".into(),
                is_ready: true,
                is_impaired: false,
                allocatable_millicores: 1000,
            }];
            let pods = vec![pod("w1", false), second];
            let objects = vec![Objects { nodes, pods, ..Objects::default() }];
            assert_finds(&INVARIANT, &History { objects, ..History::default() }, expected);
        }
    }
}
