//! TaintToleration: rejects nodes with taints that a pod does not tolerate, and prefers nodes
//! without untolerated `PreferNoSchedule` taints.

use kontiki_api::{
    k8s_openapi::api::core::v1::{Taint, Toleration},
    taints,
};

use super::{FilterPlugin, Normalize, Plugin, PreFilter, PreScore, ScorePlugin};
use crate::{filter_status::FilterStatus, node::NodeInfo, pod::PodInfo, snapshot::Snapshot};

pub(super) struct TaintToleration;

impl Plugin for TaintToleration {
    fn name(&self) -> &'static str {
        "TaintToleration"
    }
}

impl FilterPlugin for TaintToleration {
    fn filter<'a>(&'a self, pod: &'a PodInfo, _: &'a Snapshot) -> PreFilter<'a> {
        PreFilter::Check(Box::new(move |node| match untolerated(&pod.tolerations, node) {
            None => FilterStatus::Fits,
            Some(taint) => {
                let value = taint.value.as_deref().unwrap_or_default();
                let text = format!("node(s) had untolerated taint {{{}: {value}}}", taint.key);
                FilterStatus::unresolvable(text.into())
            }
        }))
    }
}

impl ScorePlugin for TaintToleration {
    fn score<'a>(
        &'a self,
        pod: &'a PodInfo,
        snapshot: &'a Snapshot,
        feasible: &[usize],
    ) -> PreScore<'a> {
        let discouraging = |taint: &&Taint| taint.effect == "PreferNoSchedule";
        let any = feasible
            .iter()
            .any(|slot| snapshot.node(*slot).taints().iter().any(|t| discouraging(&t)));
        if !any {
            return PreScore::Skip;
        }
        let count = move |node: &NodeInfo| {
            let taints = node.taints().iter().filter(discouraging);
            let borne = |t: &&Taint| !tolerates(&pod.tolerations, t);
            i64::try_from(taints.filter(borne).count()).unwrap_or(i64::MAX)
        };
        PreScore::Each(Box::new(count), Normalize::HighestIsWorst)
    }
}

/// The first taint of a node that these tolerations do not tolerate.
pub(crate) fn untolerated<'a>(tolerations: &[Toleration], node: &'a NodeInfo) -> Option<&'a Taint> {
    let hard = |taint: &&Taint| matches!(taint.effect.as_str(), "NoSchedule" | "NoExecute");
    node.taints().iter().filter(hard).find(|taint| !tolerates(tolerations, taint))
}

pub(super) fn tolerates(tolerations: &[Toleration], taint: &Taint) -> bool {
    tolerations.iter().any(|toleration| taints::tolerates(toleration, taint))
}
