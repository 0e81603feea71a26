//! Checks `--feature-gates` and `--runtime-config`.
//!
//! Only the [`Switches`] can be toggled. An item that matches Kontiki's behaviour is accepted, so
//! that settings from other clusters keep working. Every other item is rejected.

mod apis;
mod gates;
mod switches;

pub use apis::check_runtime_config;
pub use gates::check_feature_gates;
pub use switches::Switches;

/// An item that is not accepted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{item}: {reason}")]
pub struct RejectedItem {
    /// The item as the user gave it: `NAME=VALUE`.
    pub item: String,
    pub reason: Reason,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Reason {
    #[error("write it as NAME=true or NAME=false")]
    Malformed,
    #[error("Kubernetes 1.36 has no such name; correct or remove it")]
    Unknown,
    #[error("Kontiki cannot turn this on; remove it")]
    CannotEnable,
    #[error("Kontiki cannot turn this off; remove it")]
    CannotDisable,
}

/// The state of a feature gate or API in Kontiki.
#[derive(Clone, Copy)]
enum State {
    On,
    Off,
    Either,
    /// The name covers several features, of which only some are on.
    Mixed,
}

/// Reads the spellings that Kubernetes' programs take.
fn parse_bool(text: &str) -> Option<bool> {
    match text.trim() {
        "true" | "True" | "TRUE" | "t" | "T" | "1" => Some(true),
        "false" | "False" | "FALSE" | "f" | "F" | "0" => Some(false),
        _ => None,
    }
}

/// Checks a comma-separated list. `bare` is the value for an item without `=VALUE`.
fn check(
    list: &str,
    bare: Option<bool>,
    state: impl Fn(&str) -> Option<State>,
) -> Vec<RejectedItem> {
    let items = list.split(',').map(str::trim).filter(|item| !item.is_empty());
    let refusal = |item: &str| {
        let (name, value) = item.split_once('=').unwrap_or((item, ""));
        let value = if value.trim().is_empty() { bare } else { parse_bool(value) };
        let reason = match (state(name.trim()), value) {
            (Some(State::On), Some(true))
            | (Some(State::Off), Some(false))
            | (Some(State::Either), Some(_)) => return None,
            (_, None) => Reason::Malformed,
            (None, _) => Reason::Unknown,
            (_, Some(true)) => Reason::CannotEnable,
            (_, Some(false)) => Reason::CannotDisable,
        };
        Some(RejectedItem { item: item.to_owned(), reason })
    };
    items.filter_map(refusal).collect()
}
