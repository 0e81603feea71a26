//! Selects the pods of a spread constraint or an affinity term. Queries can be keys of maps.

use std::{collections::HashMap, sync::Arc};

use kontiki_api::selector::Selector;

use crate::selector::Labels;

/// Labels of namespaces by name.
pub type NamespaceLabels = HashMap<Arc<str>, Labels>;

/// The namespaces of a query.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Namespaces {
    /// Namespaces by name.
    Listed(Vec<Arc<str>>),
    /// Namespaces by name, and those with matching labels.
    ListedOrSelected(Vec<Arc<str>>, Selector),
}

/// Pods of some namespaces with some labels.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Clause {
    pub namespaces: Namespaces,
    /// The label selector of pods.
    pub selector: Selector,
}

impl Clause {
    fn matches(&self, namespace: &Arc<str>, labels: &Labels, namespaces: &NamespaceLabels) -> bool {
        let is_in_namespaces = match &self.namespaces {
            Namespaces::Listed(listed) => listed.contains(namespace),
            Namespaces::ListedOrSelected(listed, selector) => {
                listed.contains(namespace)
                    || namespaces.get(namespace).is_some_and(|labels| selector.matches(labels))
            }
        };
        is_in_namespaces && self.selector.matches(labels)
    }
}

/// A set of pods: those that match every clause.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Query {
    pub clauses: Vec<Clause>,
    /// Whether pods that are being deleted count. They do for affinity, not for spread constraints.
    pub terminating: bool,
}

impl Query {
    /// Whether every clause matches a pod with these labels in this namespace.
    pub fn matches(
        &self,
        namespace: &Arc<str>,
        labels: &Labels,
        namespaces: &NamespaceLabels,
    ) -> bool {
        self.clauses.iter().all(|clause| clause.matches(namespace, labels, namespaces))
    }

    /// Whether the result depends on labels of namespaces.
    pub fn selects_namespaces(&self) -> bool {
        let selects = |c: &Clause| matches!(c.namespaces, Namespaces::ListedOrSelected(..));
        self.clauses.iter().any(selects)
    }
}
