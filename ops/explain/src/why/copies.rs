//! Why a replicated volume would not outlast the loss of a node.

use kontiki_api::{Object, k8s_openapi::api::core::v1::PersistentVolume};
use kontiki_json::Value;
use kontiki_replication::{Copies, Risk, Unpaired};

use super::{
    facts::{Facts, Lookup, NODES},
    node,
    report::{Cause, Explanation},
};

/// Returns why a volume keeps new pods from starting, if its copies are the reason.
pub(super) fn obstacle(volume: &Value) -> Option<Cause> {
    Unpaired::of(&PersistentVolume::read(volume).ok()?).map(cause)
}

fn cause(unpaired: Unpaired) -> Cause {
    Cause::new(unpaired.problem(), unpaired.remedy())
}

/// Returns `None` unless the volume is replicated and at risk.
pub(super) fn explain(facts: &Facts, volume: &Value) -> Option<Explanation> {
    let volume = PersistentVolume::read(volume).ok()?;
    if let Some(unpaired) = Unpaired::of(&volume) {
        return Some(Explanation::new("has no second copy on record", vec![cause(unpaired)]));
    }
    let copies = Copies::of(&volume)?;
    let Copies { writer, standby, .. } = copies;
    let remedy = match copies.risk()? {
        Risk::Behind => format!(
            "wait until it has caught up, or another node has taken its place; if neither happens, \
             check the disk and the log of {standby}, and its connection to {writer}"
        ),
        Risk::Unknown => {
            "let both nodes run and reach each other, or choose a copy with `kontiki volume promote`"
                .to_owned()
        }
    };
    let mut causes = vec![Cause::new(copies.problem()?, remedy)];
    for name in [writer, standby] {
        match facts.get(NODES, "", name) {
            Lookup::Missing => causes.push(Cause::new(
                format!("the Node {name} does not exist"),
                "join its machine again under that name",
            )),
            _ => causes.extend(node::outage(facts, name)),
        }
    }
    Some(Explanation::new("would not outlast the loss of a node", causes))
}
