//! Changes of a request's path.

/// A new path. The query stays.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PathChange {
    Full(String),
    /// Replaces the prefix that the rule has matched.
    Prefix {
        matched: String,
        with: String,
    },
}

impl PathChange {
    /// The new path. The old one must have no `.` and `..`, and the elements of the prefix at its start.
    pub fn apply(&self, path: &str) -> String {
        let new = match self {
            PathChange::Full(new) => new.clone(),
            PathChange::Prefix { matched, with } => {
                // Elements are counted, because the client may have encoded them.
                let mut rest = path;
                for _ in matched.split('/').filter(|element| !element.is_empty()) {
                    rest = rest.trim_start_matches('/').trim_start_matches(|c| c != '/');
                }
                format!("{}{rest}", with.trim_end_matches('/'))
            }
        };
        if new.starts_with('/') { new } else { format!("/{new}") }
    }
}
