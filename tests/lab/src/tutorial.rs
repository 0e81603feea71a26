//! Reads the tutorial, so that tests can run its commands as they stand.

pub const PAGE: &str = include_str!("../../../docs/start/tutorial.md");
pub const HOSTS: [&str; 3] = ["one", "two", "three"];
/// The heading of the section that needs DRBD, which only the guests of `test-host` have.
const WITH_DRBD: &str = "## Let the journal move";

/// A command of a console block.
pub struct Prompt {
    pub host: &'static str,
    pub command: &'static str,
    /// Lines that its output has, for [`shows`].
    pub expected: Vec<&'static str>,
}

/// Returns the page before the section that needs DRBD, and the rest.
pub fn parts() -> (&'static str, &'static str) {
    PAGE.split_once(WITH_DRBD).expect("the tutorial has that section")
}

pub fn blocks(text: &'static str) -> impl Iterator<Item = &'static str> {
    text.split("```").skip(1).step_by(2)
}

/// Returns the commands of a block, or `None` unless it is a console's.
pub fn prompts(block: &'static str) -> Option<Vec<Prompt>> {
    let mut prompts = Vec::new();
    for line in block.strip_prefix("console\n")?.lines() {
        match line.split_once("# ").filter(|(host, _)| HOSTS.contains(host)) {
            Some((host, command)) => prompts.push(Prompt { host, command, expected: Vec::new() }),
            None => prompts.last_mut()?.expected.push(line),
        }
    }
    Some(prompts)
}

/// Returns whether an output has the expected lines, in their order.
pub fn shows(output: &str, expected: &[&str]) -> bool {
    let mut lines = output.lines();
    expected.iter().all(|pattern| lines.any(|line| fits(line, pattern)))
}

/// Returns whether a line matches a pattern word by word. `…` matches the rest of a word or, at the
/// end of the pattern, the rest of the line.
fn fits(line: &str, pattern: &str) -> bool {
    let mut words = line.split_whitespace();
    let is_same = pattern.split_whitespace().all(|wanted| {
        let word = words.next().unwrap_or_default();
        wanted.strip_suffix('…').map_or(word == wanted, |start| word.starts_with(start))
    });
    is_same && (pattern.ends_with('…') || words.next().is_none())
}
