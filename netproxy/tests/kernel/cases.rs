//! Reads `policies.txt`.

use kontiki_json::Value;

/// A case: a title and its steps.
pub(crate) struct Case {
    pub(crate) title: &'static str,
    pub(crate) steps: Vec<Step>,
}

/// One line of a case.
pub(crate) enum Step {
    /// Creates or replaces a policy.
    Policy {
        namespace: &'static str,
        name: &'static str,
        spec: Value,
    },
    Remove {
        namespace: &'static str,
        name: &'static str,
    },
    /// Adds a label to a namespace or pod.
    Label {
        of: &'static str,
        key: &'static str,
        value: &'static str,
    },
    /// Tries all flows.
    Check(Check),
}

/// Which flows to expect.
pub(crate) struct Check {
    pub(crate) port: u16,
    pub(crate) is_udp: bool,
    /// Whether flows are allowed, and between whom.
    rules: Vec<(bool, &'static str, &'static str)>,
}

impl Check {
    /// Whether a pod should reach another one. Nothing keeps a pod from itself.
    pub(crate) fn allows(&self, from: &str, to: &str) -> bool {
        let is = |pattern: &str, pod: &str| {
            pattern == "*" || pattern == pod || pod.split_once('/').is_some_and(|p| p.0 == pattern)
        };
        let last = self.rules.iter().rev().find(|(_, f, t)| is(f, from) && is(t, to));
        from == to || last.is_none_or(|(allowed, ..)| *allowed)
    }
}

pub(crate) fn all() -> Vec<Case> {
    let mut cases: Vec<Case> = Vec::new();
    for line in include_str!("policies.txt").lines() {
        let (word, rest) = line.split_once(' ').unwrap_or((line, ""));
        match word {
            "" | "#" => {}
            "case" => cases.push(Case { title: rest, steps: Vec::new() }),
            _ => cases.last_mut().expect("a case").steps.push(step(word, rest)),
        }
    }
    cases
}

fn step(word: &str, rest: &'static str) -> Step {
    let (first, rest) = rest.split_once(' ').unwrap_or((rest, ""));
    let (namespace, name) = first.split_once('/').unwrap_or(("x", first));
    match word {
        "policy" => {
            let spec = serde_json::from_str(rest).unwrap_or_else(|e| panic!("{e} in {rest}"));
            Step::Policy { namespace, name, spec }
        }
        "remove" => Step::Remove { namespace, name },
        "label" => {
            let (key, value) = rest.split_once('=').expect("a label");
            Step::Label { of: first, key, value }
        }
        "check" => {
            let (port, protocol) = first.split_once('/').expect("a port and protocol");
            let words: Vec<&str> = rest.split_whitespace().collect();
            let rules = words.chunks(3).map(|rule| (rule[0] == "allow", rule[1], rule[2]));
            let port = port.parse().expect("a port");
            Step::Check(Check { port, is_udp: protocol == "UDP", rules: rules.collect() })
        }
        _ => panic!("unknown step {word}"),
    }
}
