//! Prints findings, the most serious first.

use std::collections::BTreeMap;

use kontiki_command::render::count;

use crate::findings::{Finding, LeftOut, Severity, listed};

/// The longest line, apart from those with a longer word.
const WIDTH: usize = 110;

/// Formats findings with their remedies, and the objects that are left out. Equal findings appear
/// once.
pub fn render(findings: &[Finding], left_out: &[LeftOut]) -> String {
    let mut sections = [
        ("This blocks the import:", String::new()),
        ("This is lost, and needs its name in --accept:", String::new()),
        ("This will differ:", String::new()),
        ("This is left out:", String::new()),
    ];
    for (index, finding) in findings.iter().enumerate() {
        if findings[..index].contains(finding) {
            continue;
        }
        let (section, text) = match finding.severity {
            Severity::Blocker => (0, finding.text.clone()),
            Severity::Opens(name) => (1, format!("[{name}] {}", finding.text)),
            Severity::Note => (2, finding.text.clone()),
        };
        sections[section].1 += &wrapped("  - ", &format!("{text} {}", finding.remedy));
    }
    let mut by_reason: BTreeMap<&str, Vec<&LeftOut>> = BTreeMap::new();
    for object in left_out {
        by_reason.entry(object.reason).or_default().push(object);
    }
    for (reason, objects) in by_reason {
        let names = objects.iter().map(|object| format!("{}/{}", object.resource, object.name));
        let names = listed(names).unwrap_or_default();
        let line = format!("{} of {reason}: {names}", count(objects.len(), "object"));
        sections[3].1 += &wrapped("  - ", &line);
    }
    let filled = sections.iter().filter(|(_, lines)| !lines.is_empty());
    filled.map(|(heading, lines)| format!("{heading}\n{lines}")).collect::<Vec<_>>().join("\n")
}

/// Breaks a text into lines of which the first begins with `prefix`. Line breaks in the text become
/// spaces, so that a value from the cluster cannot pose as a finding.
pub(crate) fn wrapped(prefix: &str, text: &str) -> String {
    let mut lines = prefix.to_owned();
    let mut length = 0;
    for word in text.split_whitespace() {
        let width = word.chars().count();
        if length > 0 && prefix.len() + length + 1 + width > WIDTH {
            lines.push('\n');
            lines += &" ".repeat(prefix.len());
            length = 0;
        } else if length > 0 {
            lines.push(' ');
            length += 1;
        }
        lines += word;
        length += width;
    }
    lines + "\n"
}
