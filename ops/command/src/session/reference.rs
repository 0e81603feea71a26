//! Parses references to objects: `pods`, `pod web`, `deploy/web svc/web`, `pods,svc`.

use anyhow::{Result, bail, ensure};

use super::{Catalogue, Resource};

/// A resource, and optionally one of its objects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    pub resource: Resource,
    /// `None` for all objects that match the selectors.
    pub name: Option<String>,
}

pub fn targets(catalogue: &Catalogue, words: &[String]) -> Result<Vec<Target>> {
    let Some(first) = words.first() else {
        bail!(
            "you must specify the type of resource; `pods`, `deployments`, `services` or `all`, \
             for example"
        );
    };
    // A request with an empty name would select all objects.
    ensure!(!words[1..].iter().any(String::is_empty), "resource name may not be empty");
    if words.iter().any(|word| word.contains('/')) {
        return words.iter().map(|word| slashed(catalogue, word)).collect();
    }
    let mut targets = Vec::new();
    for part in first.split(',').filter(|part| !part.is_empty()) {
        for resource in catalogue.named(part)? {
            let of = |name| Target { resource: resource.clone(), name };
            if words.len() == 1 {
                targets.push(of(None));
            }
            targets.extend(words[1..].iter().map(|name| of(Some(name.clone()))));
        }
    }
    Ok(targets)
}

fn slashed(catalogue: &Catalogue, word: &str) -> Result<Target> {
    match word.split_once('/') {
        Some((kind, name)) if !kind.is_empty() && !name.is_empty() && !name.contains('/') => {
            let resource = catalogue.named(kind)?[0].clone();
            Ok(Target { resource, name: Some(name.to_owned()) })
        }
        _ => bail!("{word:?}: with TYPE/NAME, every argument must be of that form"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::session::discovery::samples::catalogue;

    fn read(words: &str) -> Result<String> {
        let words: Vec<String> = words.split(' ').map(str::to_owned).collect();
        let targets = targets(&catalogue(), &words)?;
        let show = |t: &Target| format!("{}/{}", t.resource.name, t.name.as_deref().unwrap_or("*"));
        Ok(targets.iter().map(show).collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn all_forms_of_kubectl_are_accepted() {
        let cases = [
            ("pods", "pods/*"),
            ("po web other", "pods/web pods/other"),
            ("po,svc", "pods/* services/*"),
            ("po,svc web", "pods/web services/web"),
            ("deploy/web svc/web", "deployments/web services/web"),
        ];
        for (words, expected) in cases {
            assert_eq!(read(words).unwrap(), expected, "{words}");
        }
        // `delete pod "$POD"` with nothing in the variable is not about all pods.
        assert_eq!(read("pods ").unwrap_err().to_string(), "resource name may not be empty");
        for words in ["deploy/web pods", "deploy/", "deploy/a/b", "po web "] {
            assert!(read(words).is_err(), "{words}");
        }
    }
}
