//! Rules for single files: documentation, length, paths.

use super::SourceFile;

/// The maximum number of lines in a file, including its tests. The target is 300.
const LINES_MAX: usize = 600;

/// Directories that depend on the machine. The strings are split, so that this file does not
/// violate the rule.
const MACHINE_PATHS: &[&str] =
    &[concat!("/ro", "ot/"), concat!("/ho", "me/"), concat!("/wo", "rk/")];

fn sources(tree: &[SourceFile]) -> impl Iterator<Item = &SourceFile> {
    tree.iter().filter(|file| file.path.ends_with(".rs"))
}

/// Crates that would escape the workspace's lints. The workspace hack has no code to lint.
pub(super) fn lints_not_inherited(tree: &[SourceFile]) -> Vec<String> {
    tree.iter()
        .filter(|file| file.path.ends_with("/Cargo.toml") && file.path != super::builds::HACK)
        .filter(|file| !file.text.contains("[lints]\nworkspace = true"))
        .map(|file| format!("{} does not inherit the workspace's lints", file.path))
        .collect()
}

/// Files with too many lines.
pub(super) fn too_long(tree: &[SourceFile]) -> Vec<String> {
    sources(tree)
        .map(|file| (file, file.text.lines().count()))
        .filter(|(_, lines)| *lines > LINES_MAX)
        .map(|(file, lines)| format!("{} has {lines} lines, {LINES_MAX} are allowed", file.path))
        .collect()
}

/// Modules without documentation, except modules of tests.
pub(super) fn without_module_docs(tree: &[SourceFile]) -> Vec<String> {
    sources(tree)
        .filter(|file| !file.text.starts_with("//!") && !file.path.ends_with("/tests.rs"))
        .map(|file| format!("{} does not begin with //! documentation", file.path))
        .collect()
}

/// `mod.rs` files; `foo.rs` next to `foo/` is used instead.
pub(super) fn named_mod_rs(tree: &[SourceFile]) -> Vec<String> {
    sources(tree)
        .filter(|file| file.path.ends_with("/mod.rs"))
        .map(|file| format!("{} should be a file next to its folder", file.path))
        .collect()
}

/// Paths of the author's machine.
pub(super) fn machine_paths(tree: &[SourceFile]) -> Vec<String> {
    let mut violations = Vec::new();
    for file in tree {
        for (index, line) in file.text.lines().enumerate() {
            for path in MACHINE_PATHS.iter().filter(|path| names(line, path)) {
                violations.push(format!("{}:{} names {path}", file.path, index + 1));
            }
        }
    }
    violations
}

/// Whether the line contains an absolute path that starts with `path`.
fn names(line: &str, path: &str) -> bool {
    line.match_indices(path).any(|(at, _)| {
        let before = line[..at].chars().next_back();
        before.is_none_or(|c| c.is_whitespace() || "\"'`(=:,".contains(c))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_absolute_machine_paths_are_named() {
        let path = MACHINE_PATHS[0];
        let cases = [
            (format!("cd {path}kontiki"), true),
            (format!("let p = \"{path}x\";"), true),
            (format!("run/containerd{path}fs"), false),
        ];
        for (line, found) in cases {
            assert_eq!(names(&line, path), found, "{line}");
        }
    }

    #[test]
    fn a_file_may_have_600_lines() {
        let file = |lines| SourceFile { path: "a.rs".to_owned(), text: "\n".repeat(lines) };
        assert_eq!(too_long(&[file(600), file(601)]), ["a.rs has 601 lines, 600 are allowed"]);
    }
}
