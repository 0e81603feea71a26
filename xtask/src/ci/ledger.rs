//! Remembers what the stages of `ci --full` have shown for the present files of the clone.
//!
//! ```text
//! target/full/DIGEST/results/STAGE   its conditions, outcome and time
//! target/full/DIGEST/...             what the stages have built
//! ```
//!
//! Documents are not part of the digest, so the results can be written into them afterwards.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};

use crate::{
    environment::{Environment, capture},
    package::tree::write,
    release::bundle::sha256,
    tidy,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Outcome {
    pub(super) has_passed: bool,
    pub(super) seconds: u64,
}

pub(super) struct Ledger {
    root: PathBuf,
    parent: PathBuf,
    /// The digest of all files but documents.
    pub(super) digest: String,
    _lock: File,
}

impl Ledger {
    pub(super) fn open(environment: &Environment) -> Result<Ledger> {
        let parent = environment.target.join("full");
        fs::create_dir_all(&parent)?;
        let lock = File::create(parent.join("lock"))?;
        lock.try_lock().context("another `ci --full` runs in this clone; wait for it")?;
        let root = environment.root.clone();
        let digest = digest(&root, &parent, false)?;
        Ok(Ledger { root, parent, digest, _lock: lock })
    }

    pub(super) fn directory(&self) -> PathBuf {
        self.parent.join(&self.digest)
    }

    pub(super) fn digest_of_documents(&self) -> Result<String> {
        digest(&self.root, &self.parent, true)
    }

    /// Returns the outcome of a stage, if it has run under these conditions.
    pub(super) fn read(&self, stage: &str, conditions: &str) -> Option<Outcome> {
        let text = fs::read_to_string(self.file(stage)).ok()?;
        let (outcome, seconds) = text.strip_prefix(&format!("{conditions}\n"))?.split_once(' ')?;
        Some(Outcome { has_passed: outcome == "passed", seconds: seconds.trim().parse().ok()? })
    }

    /// An interrupted stage must not keep the outcome of an earlier run.
    pub(super) fn forget(&self, stage: &str) -> Result<()> {
        write(&self.file(stage), "")
    }

    pub(super) fn record(&self, stage: &str, conditions: &str, outcome: Outcome) -> Result<()> {
        ensure!(
            digest(&self.root, &self.parent, false)? == self.digest,
            "files have changed while the stage {stage} ran, so it shows nothing; run it again"
        );
        let word = if outcome.has_passed { "passed" } else { "failed" };
        write(&self.file(stage), &format!("{conditions}\n{word} {}\n", outcome.seconds))
    }

    fn file(&self, stage: &str) -> PathBuf {
        self.directory().join("results").join(stage)
    }
}

/// Markdown in the crates is compiled into the product.
fn is_document(path: &str) -> bool {
    path.starts_with("docs/") || (path.ends_with(".md") && !path.contains('/'))
}

/// Returns a digest of the names and contents of either the documents or all other files.
fn digest(root: &Path, scratch: &Path, of_documents: bool) -> Result<String> {
    let mut paths = tidy::paths(root)?;
    paths.retain(|path| is_document(path) == of_documents);
    paths.sort();
    let sums = capture(Command::new("sha256sum").arg("--").args(paths).current_dir(root))?;
    let list = scratch.join("files");
    write(&list, &sums)?;
    Ok(sha256(&list)?[..16].to_owned())
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in crate::ci) fn clone() -> (tempfile::TempDir, Environment) {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().join("clone");
        for path in ["README.md", "docs/ui.png", "ops/export/src/steps.md"] {
            write(&root.join(path), "first").unwrap();
        }
        capture(Command::new("git").arg("init").arg(&root)).unwrap();
        let target = directory.path().join("target");
        (directory, Environment { root, cache: PathBuf::new(), target })
    }

    #[test]
    fn an_outcome_holds_until_a_file_other_than_a_document_changes() {
        let (_directory, environment) = clone();
        let change = |path: &str| write(&environment.root.join(path), "second").unwrap();
        let passed = Outcome { has_passed: true, seconds: 7 };
        let ledger = Ledger::open(&environment).unwrap();
        assert!(Ledger::open(&environment).is_err());
        let documents = ledger.digest_of_documents().unwrap();
        change("README.md");
        change("docs/ui.png");
        ledger.record("build", "pgo", passed).unwrap();
        assert_ne!(ledger.digest_of_documents().unwrap(), documents);
        assert_eq!(ledger.read("build", "pgo"), Some(passed));
        assert_eq!(ledger.read("build", ""), None);

        change("ops/export/src/steps.md");
        assert!(ledger.record("files", "", passed).is_err());
        assert_ne!(digest(&ledger.root, &ledger.parent, false).unwrap(), ledger.digest);
    }
}
