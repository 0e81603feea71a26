//! Matching without a parsed [`Selector`](super::Selector), for selectors that are used once.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;

use super::{Labels, Operator};

/// Whether labels satisfy every requirement of a selector. An unknown operator selects nothing.
pub fn matches(selector: &LabelSelector, labels: &impl Labels) -> bool {
    let mut exact = selector.match_labels.iter().flatten();
    let mut expressions = selector.match_expressions.iter().flatten();
    exact.all(|(key, value)| labels.label(key) == Some(value))
        && expressions.all(|expression| {
            let label = labels.label(&expression.key);
            let values = expression.values.as_deref().unwrap_or_default();
            let listed = label.is_some_and(|label| values.iter().any(|value| value == label));
            match Operator::from_typed(&expression.operator) {
                Some(Operator::In) => listed,
                Some(Operator::NotIn) => !listed,
                Some(Operator::Exists) => label.is_some(),
                Some(Operator::DoesNotExist) => label.is_none(),
                _ => false,
            }
        })
}

/// Whether a selector has no requirements. The API server rejects most of those; where one exists it
/// would select everything.
pub fn is_empty(selector: &LabelSelector) -> bool {
    selector.match_labels.as_ref().is_none_or(BTreeMap::is_empty)
        && selector.match_expressions.as_ref().is_none_or(Vec::is_empty)
}

/// Whether labels contain every pair of a map, as the selectors of Services ask.
pub fn contain(labels: &impl Labels, pairs: &BTreeMap<String, String>) -> bool {
    pairs.iter().all(|(key, value)| labels.label(key) == Some(value))
}

#[cfg(test)]
mod tests {
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelectorRequirement;

    use super::*;
    use crate::selector::Selector;

    #[test]
    fn result_is_that_of_the_parsed_selector() {
        let labels = |text: &str| -> BTreeMap<String, String> {
            let pairs = text.split(',').filter_map(|pair| pair.split_once('='));
            pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
        };
        for operator in ["In", "NotIn", "Exists", "DoesNotExist"] {
            for values in [None, Some(vec!["x".to_owned(), "y".to_owned()])] {
                let selector = LabelSelector {
                    match_labels: Some(labels("b=1")),
                    match_expressions: Some(vec![LabelSelectorRequirement {
                        key: "a".to_owned(),
                        operator: operator.to_owned(),
                        values,
                    }]),
                };
                let parsed = Selector::from_typed(Some(&selector)).unwrap();
                for text in ["", "b=1", "b=2,a=x", "b=1,a=x", "b=1,a=z"] {
                    let labels = labels(text);
                    let expected = parsed.matches(&labels);
                    assert_eq!(matches(&selector, &labels), expected, "{selector:?} {text}");
                }
            }
        }
    }

    #[test]
    fn unknown_operator_selects_nothing() {
        let requirement = LabelSelectorRequirement {
            key: "a".to_owned(),
            operator: "Near".to_owned(),
            values: None,
        };
        let selector = LabelSelector {
            match_expressions: Some(vec![requirement]),
            ..LabelSelector::default()
        };
        assert!(!matches(&selector, &BTreeMap::new()));
        assert!(!is_empty(&selector));
        assert!(is_empty(&LabelSelector::default()));
    }
}
