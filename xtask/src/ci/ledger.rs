//! Remembers what the stages of `ci --full` have shown for the present files of the clone.
//!
//! ```text
//! target/full/DIGEST/BUILD/results/STAGE   its conditions, outcome and time; BUILD is plain or pgo
//! target/full/DIGEST/BUILD/...             what the stages have built
//! ```
//!
//! Documents are not part of the digest, so the results can be written into them afterwards.

use std::{
    fs::{self, File},
    hash::{DefaultHasher, Hash, Hasher},
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};
use walkdir::WalkDir;

use crate::{
    environment::{Environment, capture},
    package::tree::write,
    tidy,
};

/// The folder of all results, in the target folder.
pub(super) const FOLDER: &str = "full";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Outcome {
    pub(super) has_passed: bool,
    pub(super) seconds: u64,
}

pub(super) struct Ledger {
    root: PathBuf,
    /// The digest of the compiler, and of all files but documents.
    digest: String,
    pub(super) directory: PathBuf,
}

impl Ledger {
    pub(super) fn open(environment: &Environment, build: &str) -> Result<Ledger> {
        let root = environment.root.clone();
        let digest = digest(&root, false)?;
        let directory = environment.target.join(FOLDER).join(&digest).join(build);
        Ok(Ledger { root, digest, directory })
    }

    pub(super) fn digest_of_documents(&self) -> Result<String> {
        digest(&self.root, true)
    }

    /// Returns the conditions and the outcome of a stage's last run.
    pub(super) fn read(&self, stage: &str) -> Option<(String, Outcome)> {
        let text = fs::read_to_string(self.file(stage)).ok()?;
        let (conditions, rest) = text.split_once('\n')?;
        let (word, seconds) = rest.split_once(' ')?;
        let outcome =
            Outcome { has_passed: word == "passed", seconds: seconds.trim().parse().ok()? };
        Some((conditions.to_owned(), outcome))
    }

    /// An interrupted stage must not keep the outcome of an earlier run.
    pub(super) fn forget(&self, stage: &str) -> Result<()> {
        write(&self.file(stage), "")
    }

    pub(super) fn record(&self, stage: &str, conditions: &str, outcome: Outcome) -> Result<()> {
        ensure!(
            digest(&self.root, false)? == self.digest,
            "files have changed while the stage {stage} ran, so it shows nothing; run it again"
        );
        let word = if outcome.has_passed { "passed" } else { "failed" };
        write(&self.file(stage), &format!("{conditions}\n{word} {}\n", outcome.seconds))
    }

    fn file(&self, stage: &str) -> PathBuf {
        self.directory.join("results").join(stage)
    }
}

/// Keeps other runs out of this clone, until the file is closed.
pub(super) fn lock(environment: &Environment) -> Result<File> {
    let folder = environment.target.join(FOLDER);
    fs::create_dir_all(&folder)?;
    let lock = File::create(folder.join("lock"))?;
    lock.try_lock().context("another `ci --full` runs in this clone; wait for it")?;
    Ok(lock)
}

/// Returns a text that changes when a file, or one in a folder, is replaced or written.
pub(super) fn stamp(path: &Path) -> Result<String> {
    let mut hasher = DefaultHasher::new();
    for entry in WalkDir::new(path).sort_by_file_name() {
        let entry = entry?;
        // Links are followed, and one that leads nowhere has no contents.
        if let Ok(found) = fs::metadata(entry.path())
            && found.is_file()
        {
            (entry.path(), found.len(), found.modified()?).hash(&mut hasher);
        }
    }
    Ok(format!("{:016x}", hasher.finish()))
}

/// Markdown in the crates is compiled into the product, and several stages run the tutorial.
fn is_document(path: &str) -> bool {
    let is_at_the_top = path.ends_with(".md") && !path.contains('/');
    is_at_the_top || (path.starts_with("docs/") && path != "docs/start/tutorial.md")
}

/// Returns a digest of the compiler, and of either the documents or all other files.
fn digest(root: &Path, of_documents: bool) -> Result<String> {
    let mut paths = tidy::paths(root)?;
    paths.retain(|path| is_document(path) == of_documents);
    paths.sort();
    let mut hasher = DefaultHasher::new();
    capture(Command::new("rustc").arg("--version"))?.hash(&mut hasher);
    for path in paths {
        (fs::read(root.join(&path))?, path).hash(&mut hasher);
    }
    Ok(format!("{:016x}", hasher.finish()))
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
        let ledger = Ledger::open(&environment, "plain").unwrap();
        let documents = ledger.digest_of_documents().unwrap();
        change("README.md");
        change("docs/ui.png");
        ledger.record("build", "conditions", passed).unwrap();
        assert_ne!(ledger.digest_of_documents().unwrap(), documents);
        assert_eq!(ledger.read("build"), Some(("conditions".to_owned(), passed)));

        change("ops/export/src/steps.md");
        assert!(ledger.record("files", "", passed).is_err());
        assert_eq!(Ledger::open(&environment, "plain").unwrap().read("build"), None);
    }
}
