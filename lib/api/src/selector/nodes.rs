//! Terms of node selectors, compiled once per pod or template.

use k8s_openapi::api::core::v1::{NodeSelectorRequirement, NodeSelectorTerm};

use super::{Labels, Operator, Requirement};

/// A term of a node selector, of which all requirements must match. An empty or invalid term
/// matches nothing (`None`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeTerm(Option<Conditions>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Conditions {
    labels: Vec<Requirement>,
    name: Vec<Requirement>,
}

impl NodeTerm {
    /// Compiles the API's term. `metadata.name` is the only supported field.
    pub fn new(term: &NodeSelectorTerm) -> NodeTerm {
        let labels: Option<Vec<Requirement>> =
            term.match_expressions.iter().flatten().map(requirement).collect();
        let name: Option<Vec<Requirement>> = term
            .match_fields
            .iter()
            .flatten()
            .map(|field| requirement(field).filter(|_| field.key == "metadata.name"))
            .collect();
        let conditions = labels.zip(name).map(|(labels, name)| Conditions { labels, name });
        NodeTerm(conditions.filter(|c| !c.labels.is_empty() || !c.name.is_empty()))
    }

    pub fn matches(&self, name: &str, labels: &impl Labels) -> bool {
        self.0.as_ref().is_some_and(|conditions| {
            conditions.labels.iter().all(|r| r.matches(labels.label(&r.key)))
                && conditions.name.iter().all(|r| r.matches(Some(name)))
        })
    }

    /// The names of the nodes that can match, if the term restricts them.
    pub fn node_names(&self) -> Option<Vec<&str>> {
        let Some(conditions) = &self.0 else { return Some(Vec::new()) };
        let named = conditions.name.iter().find(|r| r.operator == Operator::In)?;
        Some(named.values.iter().map(String::as_str).collect())
    }
}

fn requirement(requirement: &NodeSelectorRequirement) -> Option<Requirement> {
    let operator = match requirement.operator.as_str() {
        "In" => Operator::In,
        "NotIn" => Operator::NotIn,
        "Exists" => Operator::Exists,
        "DoesNotExist" => Operator::DoesNotExist,
        "Gt" => Operator::GreaterThan,
        "Lt" => Operator::LessThan,
        _ => return None,
    };
    let values = requirement.values.iter().flatten().cloned().collect();
    Some(Requirement { key: requirement.key.clone(), operator, values })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn labels(text: &str) -> BTreeMap<String, String> {
        text.split_whitespace()
            .filter_map(|pair| pair.split_once('='))
            .map(|(k, v)| (k.to_owned(), v.to_owned()))
            .collect()
    }

    fn term(key: &str, operator: &str, values: &[&str]) -> NodeTerm {
        NodeTerm::new(&NodeSelectorTerm {
            match_expressions: Some(vec![NodeSelectorRequirement {
                key: key.to_owned(),
                operator: operator.to_owned(),
                values: Some(values.iter().map(|v| (*v).to_owned()).collect()),
            }]),
            match_fields: None,
        })
    }

    #[test]
    fn node_terms_match_by_operator() {
        let node = labels("zone=a cpus=8");
        for (key, operator, values, expected) in [
            ("zone", "In", &["a", "b"][..], true),
            ("zone", "NotIn", &["a"], false),
            ("disk", "NotIn", &["ssd"], true),
            ("zone", "Exists", &[], true),
            ("disk", "DoesNotExist", &[], true),
            ("cpus", "Gt", &["4"], true),
            ("cpus", "Lt", &["8"], false),
            ("cpus", "Gt", &["few"], false),
            ("zone", "Resembles", &["a"], false),
        ] {
            assert_eq!(
                term(key, operator, values).matches("n", &node),
                expected,
                "{key} {operator}"
            );
        }
    }

    #[test]
    fn node_names_are_read_from_field_terms() {
        let term = NodeSelectorTerm {
            match_expressions: None,
            match_fields: Some(vec![NodeSelectorRequirement {
                key: "metadata.name".to_owned(),
                operator: "In".to_owned(),
                values: Some(vec!["n1".to_owned()]),
            }]),
        };
        let term = NodeTerm::new(&term);
        assert_eq!(term.node_names(), Some(vec!["n1"]));
        assert!(term.matches("n1", &labels("")) && !term.matches("n2", &labels("")));
    }
}
