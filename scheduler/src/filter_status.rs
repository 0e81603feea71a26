//! The results of filters, and the message that summarizes them for all nodes.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    fmt,
};

/// A reason of a filter, as in kube-scheduler.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reason(pub Cow<'static, str>);

impl Reason {
    /// A fixed text.
    pub const fn new(text: &'static str) -> Reason {
        Reason(Cow::Borrowed(text))
    }
}

impl From<String> for Reason {
    fn from(text: String) -> Reason {
        Reason(Cow::Owned(text))
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The result of a filter for one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FilterStatus {
    Fits,
    /// It does not fit, but might after a preemption.
    Unschedulable(Vec<Reason>),
    /// It does not fit, even after a preemption.
    UnschedulableAndUnresolvable(Vec<Reason>),
    /// The filter failed, which ends the attempt.
    Error(String),
}

impl FilterStatus {
    /// It might fit after a preemption.
    pub fn unschedulable(reason: Reason) -> FilterStatus {
        FilterStatus::Unschedulable(vec![reason])
    }

    /// It does not fit, even after a preemption.
    pub fn unresolvable(reason: Reason) -> FilterStatus {
        FilterStatus::UnschedulableAndUnresolvable(vec![reason])
    }
}

/// Why a pod fits no node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FitError {
    pub nodes: usize,
    /// The number of nodes by reason.
    pub reasons: BTreeMap<Reason, usize>,
    /// The filters that rejected a node. Events that affect them trigger a new attempt.
    pub rejected_by: BTreeSet<&'static str>,
    /// Slots of nodes where the pod might fit after a preemption.
    pub resolvable: Vec<usize>,
    /// What was tried to make the pod fit (PostFilter).
    pub post_filter: Option<String>,
    /// Whether a filter rejected the pod before it checked any node.
    pub before_nodes: bool,
    /// Why a filter failed. The attempt is repeated after a back-off.
    pub failure: Option<String>,
}

impl FitError {
    /// Adds the result of a filter for one node, or for all nodes without a slot.
    pub(crate) fn add_rejection(
        &mut self,
        plugin: &'static str,
        slot: Option<usize>,
        status: FilterStatus,
    ) {
        self.rejected_by.insert(plugin);
        let reasons = match status {
            FilterStatus::Fits => return,
            FilterStatus::Unschedulable(reasons) => {
                self.resolvable.extend(slot);
                reasons
            }
            FilterStatus::UnschedulableAndUnresolvable(reasons) => reasons,
            FilterStatus::Error(problem) => {
                self.failure = Some(format!("running {plugin:?} filter plugin: {problem}"));
                return;
            }
        };
        self.before_nodes |= slot.is_none();
        let times = if slot.is_some() { 1 } else { self.nodes };
        for reason in reasons {
            *self.reasons.entry(reason).or_default() += times;
        }
    }
}

impl fmt::Display for FitError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(failure) = &self.failure {
            return f.write_str(failure);
        }
        if self.nodes == 0 {
            return f.write_str("no nodes available to schedule pods");
        }
        write!(f, "0/{} nodes are available: ", self.nodes)?;
        if self.before_nodes {
            let reasons: Vec<&str> = self.reasons.keys().map(|reason| &*reason.0).collect();
            f.write_str(&reasons.join(", "))?;
        } else {
            f.write_str(&join_reasons(&self.reasons))?;
        }
        f.write_str(".")?;
        match &self.post_filter {
            Some(text) => write!(f, " {text}"),
            None => Ok(()),
        }
    }
}

/// `2 Insufficient cpu, 1 node(s) were unschedulable`, sorted as text.
pub(crate) fn join_reasons(reasons: &BTreeMap<Reason, usize>) -> String {
    let mut parts: Vec<String> =
        reasons.iter().map(|(reason, nodes)| format!("{nodes} {reason}")).collect();
    parts.sort();
    parts.join(", ")
}
