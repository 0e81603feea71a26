//! Label selectors, compiled once per pod.

use std::collections::{BTreeMap, BTreeSet};

use kontiki_api::{
    k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector,
    selector::{Operator, Requirement, Selector},
};

pub type Labels = BTreeMap<String, String>;

/// Compiles a label selector. A missing or invalid selector selects nothing.
pub fn compile(selector: Option<&LabelSelector>) -> Selector {
    match Selector::from_typed(selector) {
        Ok(Selector::Requirements(mut all)) => {
            all.sort();
            Selector::Requirements(all)
        }
        Ok(Selector::Nothing) | Err(_) => Selector::Nothing,
    }
}

/// A selector narrowed to objects whose `key` has `value` (or has not, with [`Operator::NotIn`]).
pub fn narrowed(selector: Selector, key: &str, operator: Operator, value: &str) -> Selector {
    let Selector::Requirements(mut all) = selector else { return selector };
    let values = BTreeSet::from([value.to_owned()]);
    all.push(Requirement { key: key.to_owned(), operator, values });
    all.sort();
    Selector::Requirements(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn labels(text: &str) -> Labels {
        text.split_whitespace()
            .filter_map(|pair| pair.split_once('='))
            .map(|(k, v)| (k.to_owned(), v.to_owned()))
            .collect()
    }

    #[test]
    fn missing_selector_matches_nothing_and_empty_one_everything() {
        assert!(!compile(None).matches(&labels("a=b")));
        assert!(compile(Some(&LabelSelector::default())).matches(&labels("a=b")));
        let all = compile(Some(&LabelSelector::default()));
        assert!(!narrowed(all, "a", Operator::NotIn, "b").matches(&labels("a=b")));
    }
}
