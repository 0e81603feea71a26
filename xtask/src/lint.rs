//! Linters and type checkers for JavaScript, Python and shell scripts.
//!
//! All files are linted, except those of `xtask/lint/exempt.txt`. Files that are not tests are also
//! checked for types: JavaScript by its JSDoc comments.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, bail, ensure};

use crate::{
    environment::{Environment, capture, describe, say},
    packages, python, tidy,
};

const EXEMPT: &str = include_str!("../lint/exempt.txt");
const ESLINT_CONFIG: (&str, &str) =
    ("eslint.config.mjs", include_str!("../lint/eslint.config.mjs"));
/// The oldest major version of Node.js that runs the tools.
const NODE_MAJOR: u32 = 26;
const NPM_PACKAGES: [&str; 4] =
    ["eslint@10.17.0", "@eslint/js@10.0.1", "globals@17.16.0", "typescript@7.1.2"];
const TSC_FLAGS: &str = "--allowJs --checkJs --noEmit --strict --skipLibCheck --pretty false \
                         --target es2023 --module es2022 --moduleResolution bundler";

/// `cargo xtask lint`
pub(crate) fn run(environment: &Environment, _arguments: &[String]) -> Result<()> {
    ensure_tools(environment)?;
    let files = tidy::paths(&environment.root)?;
    let findings = check(environment, &environment.root, &files)?;
    for finding in &findings {
        say(finding);
    }
    ensure!(findings.is_empty(), "scripts have errors");
    Ok(())
}

/// Installs the tools into the cache directory if they are missing.
pub(crate) fn ensure_tools(environment: &Environment) -> Result<()> {
    python::LINTERS.ensure(environment)?;
    packages::ensure(&[("shellcheck", "the linter of shell scripts")])?;
    check_node(capture(Command::new("node").arg("--version")).ok().as_deref())?;
    let directory = npm_directory(environment);
    let record = directory.join("installed");
    let wanted = NPM_PACKAGES.join(" ");
    if fs::read_to_string(&record).ok().as_ref() != Some(&wanted) {
        say(&format!("installing {wanted}"));
        fs::create_dir_all(&directory)?;
        let mut npm = Command::new("npm");
        npm.args(["install", "--ignore-scripts", "--no-audit", "--no-fund", "--prefix"]);
        capture(npm.arg(&directory).args(NPM_PACKAGES))?;
        fs::write(record, wanted)?;
    }
    fs::write(directory.join(ESLINT_CONFIG.0), ESLINT_CONFIG.1).context("cannot configure ESLint")
}

/// Checks the output of `node --version`, which is `None` if there is no such program.
fn check_node(version: Option<&str>) -> Result<()> {
    let version = version.map_or("none", str::trim);
    let major = version.trim_start_matches('v').split('.').next().and_then(|n| n.parse().ok());
    ensure!(
        major >= Some(NODE_MAJOR),
        "the linters of JavaScript need Node.js {NODE_MAJOR}, and PATH has {version}; install it \
         from https://nodejs.org"
    );
    Ok(())
}

fn npm_directory(environment: &Environment) -> PathBuf {
    environment.cache.join("npm")
}

/// Runs each tool on the `files` that it applies to, and returns the findings. Paths are relative
/// to `root`.
fn check(environment: &Environment, root: &Path, files: &[String]) -> Result<Vec<String>> {
    let npm = npm_directory(environment);
    let python = python::LINTERS.directory(environment);
    let mut eslint = Command::new(npm.join("node_modules/.bin/eslint"));
    eslint.args(["--max-warnings=0", "--config"]).arg(npm.join(ESLINT_CONFIG.0));
    let mut tsc = Command::new(npm.join("node_modules/.bin/tsc"));
    tsc.args(TSC_FLAGS.split(' '));
    let mut ruff = Command::new(python.join("bin/ruff"));
    ruff.args(["check", "--no-cache", "--output-format=concise", "--config"]);
    ruff.arg(environment.root.join("xtask/lint/ruff.toml"));
    let mut mypy = Command::new(python.join("bin/mypy"));
    mypy.args(["--strict", "--follow-imports=silent", "--cache-dir=/dev/null"]);

    let javascript = &["js", "mjs"][..];
    let python = &["py"][..];
    let mut findings = Vec::new();
    for (mut tool, extensions, checks_types) in [
        (eslint, javascript, false),
        (tsc, javascript, true),
        (ruff, python, false),
        (mypy, python, true),
        (Command::new("shellcheck"), &["sh"][..], false),
    ] {
        let is_for_tool = |path: &&String| {
            let extension = path.rsplit_once('.').map_or("", |(_, extension)| extension);
            extensions.contains(&extension)
                && !is_exempt(path)
                && (!checks_types || is_source(path))
        };
        let chosen: Vec<&String> = files.iter().filter(is_for_tool).collect();
        if !chosen.is_empty() {
            findings.extend(errors_of(tool.args(chosen).current_dir(root))?);
        }
    }
    Ok(findings)
}

fn is_exempt(path: &str) -> bool {
    EXEMPT.lines().any(|line| line == path)
}

/// Returns whether a file is neither a test nor a linter's configuration.
fn is_source(path: &str) -> bool {
    !path.split('/').any(|part| part == "tests") && !path.starts_with("xtask/lint/")
}

/// Runs a tool and returns its output if it fails. Drops the errors that `tsc` reports in imported
/// exempt files.
fn errors_of(tool: &mut Command) -> Result<Vec<String>> {
    let output = tool.output().with_context(|| format!("cannot start `{}`", describe(tool)))?;
    if output.status.success() {
        return Ok(Vec::new());
    }
    let text = String::from_utf8_lossy(&output.stdout);
    if text.trim().is_empty() {
        bail!("`{}` failed: {}", describe(tool), String::from_utf8_lossy(&output.stderr).trim());
    }
    // An error is `path(line,column): text`, and indented lines continue it.
    let mut is_dropped = false;
    let is_kept = |line: &&str| {
        if !line.starts_with(' ') {
            is_dropped = line.split_once('(').is_some_and(|(path, _)| is_exempt(path));
        }
        !is_dropped
    };
    Ok(text.lines().filter(is_kept).map(str::to_owned).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks files in a directory of their own, with the real tools.
    fn findings(files: &[(&str, &str)]) -> String {
        let root = tempfile::tempdir().unwrap();
        for (path, text) in files {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        let paths: Vec<String> = files.iter().map(|(path, _)| (*path).to_owned()).collect();
        check(&Environment::discover().unwrap(), root.path(), &paths).unwrap().join("\n")
    }

    #[test]
    fn a_missing_or_old_node_is_named() {
        check_node(Some("v26.15.1\n")).unwrap();
        for (version, named) in [(Some("v18.20.4\n"), "has v18.20.4;"), (None, "has none;")] {
            let error = check_node(version).unwrap_err().to_string();
            assert!(error.contains(named), "{error}");
        }
    }

    #[test]
    fn each_tool_finds_its_kind_of_error() {
        let text = findings(&[
            ("tests/a.js", "const unused = 1;\n"),
            ("ui/static/b.js", "export function twice(x) {\n  return 2 * x;\n}\n"),
            ("tests/c.py", "def twice(x):\n    return 2 * x\n"),
            ("tools/e.sh", "#!/bin/sh\nrm $1\n"),
            ("tools/d.py", "def twice(x: int) -> str:\n    return 2 * x\n"),
        ]);
        for expected in [
            "no-unused-vars",
            "ui/static/b.js(1,23): error TS7006",
            "ANN001",
            "[return-value]",
            "SC2086",
        ] {
            assert!(text.contains(expected), "no {expected} in:\n{text}");
        }
    }

    #[test]
    fn exempt_files_may_be_imported_with_their_errors() {
        let new = "import { twice } from './route.js';\n\n/** @param {number} x */\n\
                   export const four = (x) => twice(twice(x));\n";
        let text = findings(&[
            ("ui/static/route.js", "const unused = 1;\nexport const twice = (x) => 2 * x;\n"),
            ("ui/static/new.js", new),
            ("tests/python/flows.py", "import os\n"),
        ]);
        assert_eq!(text, "");
    }
}
