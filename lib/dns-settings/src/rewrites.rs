//! Names that stand for other names.

use std::collections::{BTreeMap, HashMap};

use hickory_proto::rr::Name;

use crate::{Problem, parse_host};

const EXAMPLE: &str = r#"{"git.example.org": "gitea.git.svc.cluster.local"}"#;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rewrites {
    exact: HashMap<Name, Name>,
    /// The rules for all names below a domain.
    below: HashMap<Name, Target>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Target {
    Name(Name),
    /// The name keeps its first labels, and gets this domain.
    Domain(Name),
}

impl Rewrites {
    pub(crate) fn parse(text: &str) -> Result<Rewrites, Problem> {
        let rules: BTreeMap<String, String> = serde_json::from_str(text)
            .map_err(|error| Problem::Json { error, example: EXAMPLE })?;
        let mut rewrites = Rewrites::default();
        for (from, to) in rules {
            let Some(domain) = from.strip_prefix("*.") else {
                rewrites.exact.insert(parse_host(&from)?, parse_host(&to)?);
                continue;
            };
            let target = match to.strip_prefix("*.") {
                Some(new_domain) => Target::Domain(parse_host(new_domain)?),
                None => Target::Name(parse_host(&to)?),
            };
            rewrites.below.insert(parse_host(domain)?, target);
        }
        Ok(rewrites)
    }

    /// Applies the rule that matches the most labels. Returns `None` if the name stays as it is.
    pub fn apply(&self, name: &Name) -> Option<Name> {
        let target = self.exact.get(name).cloned().or_else(|| self.apply_wildcard(name));
        target.filter(|target| target != name)
    }

    fn apply_wildcard(&self, name: &Name) -> Option<Name> {
        if self.below.is_empty() {
            return None;
        }
        let labels = name.iter().count();
        let (kept, target) = (1..labels)
            .find_map(|kept| Some((kept, self.below.get(&name.trim_to(labels - kept))?)))?;
        match target {
            Target::Name(target) => Some(target.clone()),
            Target::Domain(domain) => {
                Name::from_labels(name.iter().take(kept)).ok()?.append_domain(domain).ok()
            }
        }
    }
}
