//! Debian's packages of any suite and architecture, and the cache that they are downloaded to.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, bail};

use crate::environment::{Environment, capture, say};

const MIRROR: &str = "http://deb.debian.org/debian";
/// Debian keeps every file that it has ever published here, by its SHA-1.
const SNAPSHOTS: &str = "https://snapshot.debian.org/file";

/// A cache of packages and derived files, named by SHA-256. Only one process uses it at a time.
pub(super) struct Cache {
    pub(super) directory: PathBuf,
    _lock: File,
}

impl Cache {
    pub(super) fn lock() -> Result<Cache> {
        let directory = Environment::discover()?.cache.join("bundle");
        fs::create_dir_all(&directory)?;
        let lock = File::create(directory.join("lock"))?;
        lock.lock()?;
        Ok(Cache { directory, _lock: lock })
    }

    /// Empties the directory for unfinished files, and returns its path.
    pub(super) fn scratch(&self) -> Result<PathBuf> {
        let directory = self.directory.join("scratch");
        if directory.exists() {
            fs::remove_dir_all(&directory)?;
        }
        fs::create_dir(&directory)?;
        Ok(directory)
    }

    /// Returns the file of a package, which is downloaded and verified at its first use.
    pub(super) fn deb(&self, record: &Record) -> Result<PathBuf> {
        let deb = self.directory.join(format!("{}.deb", record.sha256));
        if !deb.exists() {
            download(&record.addresses(), &record.sha256, &deb).with_context(|| {
                format!(
                    "cannot download {} {}; `cargo xtask lock` pins the current versions",
                    record.name, record.version
                )
            })?;
        }
        Ok(deb)
    }

    /// Returns the directory with the unpacked files of a package.
    pub(super) fn unpacked(&self, record: &Record) -> Result<PathBuf> {
        let root = self.directory.join(&record.sha256);
        if !root.exists() {
            let scratch = self.scratch()?;
            self.unpack(record, &scratch)?;
            fs::rename(scratch, &root)?;
        }
        Ok(root)
    }

    /// Adds the files of a package to `root`, without running its scripts.
    pub(super) fn unpack(&self, record: &Record, root: &Path) -> Result<()> {
        capture(Command::new("dpkg-deb").arg("--extract").arg(self.deb(record)?).arg(root))?;
        Ok(())
    }
}

/// Takes the file from the first address that has it with this checksum. apt's helper follows the
/// machine's settings for proxies.
fn download(addresses: &[String], sha256: &str, target: &Path) -> Result<()> {
    let partial = target.with_added_extension("partial");
    let mut failures = Vec::new();
    for address in addresses {
        // The helper would resume a file that is there.
        let _ = fs::remove_file(&partial);
        let mut helper = Command::new("/usr/lib/apt/apt-helper");
        helper.args(["download-file", address]).arg(&partial).arg(format!("SHA256:{sha256}"));
        match capture(&mut helper) {
            Ok(_) => return Ok(fs::rename(&partial, target)?),
            Err(error) => failures.push(error.to_string()),
        }
    }
    bail!("{}", failures.join("\n"))
}

/// The name and version of a source package.
pub(crate) type Source = (String, String);

/// A package's entry in the index of a suite, or in the lock file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Record {
    pub(crate) name: String,
    pub(crate) version: String,
    pub(crate) arch: String,
    pub(crate) source: Source,
    /// The source packages that are compiled into this package.
    pub(crate) built_using: Vec<Source>,
    pub(crate) sha256: String,
    pub(super) size: u64,
    /// The path below the mirror.
    pub(super) filename: String,
    /// Only the lock file has this.
    pub(super) sha1: Option<String>,
}

impl Record {
    pub(crate) fn parse(paragraph: &str) -> Option<Record> {
        let field = |name: &str| field(paragraph, name);
        let name = field("Package")?;
        let version = field("Version")?;
        let source = |text: &str| {
            let (name, version) = text.trim().split_once(' ').unwrap_or((text, version));
            (name.to_owned(), version.trim_matches(['(', '=', ' ', ')']).to_owned())
        };
        let lists = field("Built-Using").into_iter().chain(field("Static-Built-Using"));
        let mut built_using: Vec<_> = lists.flat_map(|list| list.split(',')).map(source).collect();
        built_using.sort();
        built_using.dedup();
        Some(Record {
            name: name.to_owned(),
            version: version.to_owned(),
            arch: field("Architecture")?.to_owned(),
            source: source(field("Source").unwrap_or(name)),
            built_using,
            sha256: field("SHA256")?.to_owned(),
            size: field("Size")?.parse().ok()?,
            filename: field("Filename")?.to_owned(),
            sha1: field("SHA1").map(str::to_owned),
        })
    }

    /// A mirror drops a package soon after the next version has appeared.
    fn addresses(&self) -> Vec<String> {
        let archive = if self.filename.starts_with("pool/updates/") { "-security" } else { "" };
        let mut addresses = vec![format!("{MIRROR}{archive}/{}", self.filename)];
        addresses.extend(self.sha1.as_ref().map(|sha1| format!("{SNAPSHOTS}/{sha1}")));
        addresses
    }
}

pub(super) fn field<'a>(paragraph: &'a str, name: &str) -> Option<&'a str> {
    paragraph.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
}

/// The packages of a suite for one architecture.
pub(super) struct Suite {
    pub(super) name: &'static str,
    pub(super) arch: &'static str,
    records: BTreeMap<String, Record>,
    /// The names that were asked for. They are what the lock file has to pin.
    taken: RefCell<BTreeSet<String>>,
}

impl Suite {
    pub(super) fn new(name: &'static str, arch: &'static str, records: Vec<Record>) -> Suite {
        let records = records.into_iter().map(|record| (record.name.clone(), record)).collect();
        Suite { name, arch, records, taken: RefCell::default() }
    }

    /// Downloads the suite's index with its security updates, whose signatures apt verifies. apt has
    /// a directory of its own, so that the machine's packages are unaffected.
    pub(super) fn current(cache: &Cache, name: &'static str, arch: &'static str) -> Result<Suite> {
        say(&format!("reading the packages of Debian {name} for {arch}"));
        let directory = cache.directory.join(format!("{name}-{arch}"));
        for inner in ["lists/partial", "empty"] {
            fs::create_dir_all(directory.join(inner))?;
        }
        let mirror =
            format!("deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] {MIRROR}");
        let sources = format!("{mirror} {name} main\n{mirror}-security {name}-security main\n");
        fs::write(directory.join("sources.list"), sources)?;
        fs::write(directory.join("status"), "")?;
        let config = directory.join("apt.conf");
        fs::write(&config, apt_config(&directory.display().to_string(), arch))?;
        let apt = |program: &str, arguments: &[&str]| {
            capture(Command::new(program).arg("--config-file").arg(&config).args(arguments))
        };
        // An old index may lack a security update.
        apt("apt-get", &["update", "--error-on=any"])?;
        let index = apt("apt-cache", &["dumpavail"])?;
        Ok(Suite::new(name, arch, index.split("\n\n").filter_map(Record::parse).collect()))
    }

    pub(super) fn take(&self, name: &str) -> Result<&Record> {
        let record = self.records.get(name).with_context(|| {
            format!(
                "{name} is not among the packages of {} for {}; run `cargo xtask lock`, or look \
                 for its new name in Debian",
                self.name, self.arch
            )
        })?;
        self.taken.borrow_mut().insert(name.to_owned());
        Ok(record)
    }

    pub(super) fn taken(&self) -> impl Iterator<Item = &Record> {
        self.records.values().filter(|record| self.taken.borrow().contains(&record.name))
    }

    /// Returns the names of the packages that are built from a source, the smallest first.
    pub(super) fn built_from(&self, source: &str) -> Vec<&str> {
        let mut built = Vec::from_iter(self.records.values().filter(|one| one.source.0 == source));
        built.sort_by_key(|record| record.size);
        built.into_iter().map(|record| record.name.as_str()).collect()
    }
}

/// Returns an apt configuration that is read after the machine's. It keeps the machine's proxies
/// and removes its hooks.
fn apt_config(directory: &str, arch: &str) -> String {
    format!(
        r#"#clear APT::Update;
#clear APT::Architectures;
#clear APT::Default-Release;
#clear Acquire::IndexTargets::deb::DEP-11;
APT::Architecture "{arch}";
APT::Architectures "{arch}";
APT::Get::AllowUnauthenticated "false";
Acquire::AllowInsecureRepositories "false";
Acquire::Languages "none";
Dir::State "{directory}";
Dir::State::status "{directory}/status";
Dir::Cache "{directory}";
Dir::Cache::pkgcache "pkgcache.bin";
Dir::Cache::srcpkgcache "srcpkgcache.bin";
Dir::Etc::sourcelist "{directory}/sources.list";
Dir::Etc::sourceparts "{directory}/empty";
Dir::Etc::preferences "{directory}/empty/none";
Dir::Etc::preferencesparts "{directory}/empty";
"#
    )
}

#[cfg(test)]
mod tests {
    use super::{super::sha256, *};

    fn parse(more: &str) -> Record {
        let common = "Package: a\nVersion: 1+b2\nArchitecture: all\nSize: 5\nSHA256: 0f";
        Record::parse(&format!("{common}\n{more}\nFilename: pool/main/a.deb")).unwrap()
    }

    #[test]
    fn sources_have_the_name_and_version_of_the_package_unless_they_differ() {
        let source = |name: &str, version: &str| (name.to_owned(), version.to_owned());
        assert_eq!(parse("").source, source("a", "1+b2"));
        assert_eq!(parse("Source: b").source, source("b", "1+b2"));
        assert_eq!(parse("Source: b (1)").source, source("b", "1"));
        let record = parse("Built-Using: go (= 1:2)\nStatic-Built-Using: c (= 3), go (= 1:2)");
        assert_eq!(record.built_using, [source("c", "3"), source("go", "1:2")]);
    }

    #[test]
    fn a_pinned_package_is_also_among_the_snapshots() {
        assert_eq!(parse("").addresses(), ["http://deb.debian.org/debian/pool/main/a.deb"]);
        assert_eq!(
            parse("SHA1: 1e\nFilename: pool/updates/main/a.deb").addresses(),
            [
                "http://deb.debian.org/debian-security/pool/updates/main/a.deb",
                "https://snapshot.debian.org/file/1e"
            ]
        );
    }

    #[test]
    fn a_download_takes_only_the_file_with_the_checksum() {
        let directory = tempfile::tempdir().unwrap();
        let at = |name: &str| directory.path().join(name);
        fs::write(at("right"), "right").unwrap();
        fs::write(at("wrong"), "wrong").unwrap();
        let sum = sha256(&at("right")).unwrap();
        let addresses =
            ["gone", "wrong", "right"].map(|name| format!("copy:{}", at(name).display()));
        assert!(download(&addresses[..2], &sum, &at("target")).is_err());
        assert!(!at("target").exists());
        download(&addresses, &sum, &at("target")).unwrap();
        assert_eq!(fs::read_to_string(at("target")).unwrap(), "right");
    }
}
