//! Feature gates. `gates.tsv` lists each Kubernetes gate with its value in Kontiki and its upstream
//! default.

use crate::{RejectedItem, State, check, switches};

/// Returns the items of `A=true,B=false` that are invalid or differ from Kontiki's behaviour.
pub fn check_feature_gates(list: &str) -> Vec<RejectedItem> {
    // A gate may be prefixed with its component, and `kube` is the default component.
    check(list, None, |name| match name.strip_prefix("kube:").unwrap_or(name) {
        "AllAlpha" => Some(State::Off),
        "AllBeta" => Some(State::Mixed),
        name if switches::takes_both_values(name) => Some(State::Either),
        name => {
            let (_, values) = rows().find(|(gate, _)| *gate == name)?;
            Some(if values.starts_with("true") { State::On } else { State::Off })
        }
    })
}

fn rows() -> impl Iterator<Item = (&'static str, &'static str)> {
    include_str!("gates.tsv").lines().skip(1).filter_map(|line| line.split_once('\t'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Reason::*;

    #[test]
    fn only_the_present_behaviour_is_accepted() {
        let same =
            "SidecarContainers=true, kube:WatchList = 1,,AllAlpha=false,ComponentFlagz=False";
        assert_eq!(check_feature_gates(same), []);
        let refused = [
            ("SidecarContainers=false", CannotDisable),
            ("GenericWorkload=true", CannotEnable),
            ("APIServerTracing=true", CannotEnable),
            ("AllBeta=true", CannotEnable),
            ("AllBeta=false", CannotDisable),
            ("Sidecars=false", Unknown),
            ("WatchList", Malformed),
            ("WatchList=yes", Malformed),
        ];
        assert_eq!(
            check_feature_gates(&refused.map(|(item, _)| item).join(",")),
            refused.map(|(item, reason)| RejectedItem { item: item.to_owned(), reason })
        );
    }

    #[test]
    fn manual_lists_the_gates_that_differ_from_kubernetes() {
        let manual = include_str!("../../../docs/reference/feature-gates.md");
        let missing = manual.split("\n## ").find(|part| part.starts_with("Missing")).unwrap();
        assert!(rows().is_sorted_by(|a, b| a.0 < b.0));
        for (gate, values) in rows() {
            let differs = !matches!(values, "true\ttrue" | "false\tfalse");
            assert_eq!(missing.contains(&format!("`{gate}`")), differs, "{gate}");
        }
    }
}
