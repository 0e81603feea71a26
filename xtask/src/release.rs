//! Builds the files that users download: an archive with its install script, packages, an image,
//! a bill of materials, and their checksums.
//!
//! All of these files contain the same binary, which carries the programs of a node ([`bundle`]).

mod bill;
pub(crate) mod bundle;
pub(crate) mod checksums;
mod image;
mod rpm;
mod tarball;

use std::{
    fs,
    io::Write,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, bail, ensure};

use crate::{
    arch::Arch,
    build,
    environment::{Environment, say},
    package::{
        self, Effort,
        tree::{BINARY, COPYRIGHT, Tree, write},
    },
    pgo, setup,
};

const USAGE: &str = "usage: cargo xtask release [--arch amd64|arm64] [--pgo | --binary FILE [--compress]] [--output DIR]";

#[derive(Debug, PartialEq, Eq)]
struct Options {
    arch: Arch,
    pgo: bool,
    binary: Option<PathBuf>,
    compress: bool,
    output: Option<PathBuf>,
}

impl Options {
    fn parse(arguments: &[String]) -> Result<Options> {
        let mut options =
            Options { arch: Arch::HOST, pgo: false, binary: None, compress: false, output: None };
        let mut words = arguments.iter();
        while let Some(word) = words.next() {
            let mut value = || words.next().context(USAGE);
            match word.as_str() {
                "--arch" => options.arch = Arch::parse(value()?)?,
                "--binary" => options.binary = Some(value()?.into()),
                "--compress" => options.compress = true,
                "--output" => options.output = Some(value()?.into()),
                "--pgo" => options.pgo = true,
                _ => bail!(USAGE),
            }
        }
        ensure!(!options.pgo || options.binary.is_none(), USAGE);
        ensure!(
            !options.pgo || !options.arch.is_foreign(),
            "--pgo runs the binary under load, which needs a machine of its architecture"
        );
        Ok(options)
    }
}

/// `cargo xtask release`: prints the path of the archive.
pub(crate) fn run(environment: &Environment, arguments: &[String]) -> Result<()> {
    let Options { arch, pgo, binary, compress, output } = Options::parse(arguments)?;
    let effort = if binary.is_none() || compress { Effort::Best } else { Effort::Quick };
    let binary = match binary {
        Some(binary) => binary,
        None => {
            setup::for_builds(environment, &[])?;
            if pgo { pgo::build(environment)? } else { build::release_for(environment, arch)? }
        }
    };
    let output = output.unwrap_or_else(|| default_output(environment));
    let archive = make(environment, arch, &binary, &output, effort)?;
    writeln!(std::io::stdout(), "{}", archive.display()).context("cannot write to stdout")
}

pub(crate) fn default_output(environment: &Environment) -> PathBuf {
    environment.target.join("downloads")
}

/// Writes all files of one architecture to `output`, and returns the archive.
pub(crate) fn make(
    environment: &Environment,
    arch: Arch,
    binary: &Path,
    output: &Path,
    effort: Effort,
) -> Result<PathBuf> {
    let (tree, programs) = bundled_tree(environment, arch, binary, output, effort)?;
    let archive = tarball::build(environment, &tree, output, effort)?;
    let (image, base) = image::build(environment, &tree, output, effort)?;
    let files = [
        archive.clone(),
        package::build(environment, &tree, &package::bundled_relations(&tree)?, output, effort)?,
        rpm::build(environment, &tree, output, effort)?,
        image,
        bill::write(environment, &tree, &programs, &base, output)?,
    ];
    for file in files {
        say(&format!(
            "{:>4} MB  {}",
            fs::metadata(&file)?.len().div_ceil(1_000_000),
            file.display()
        ));
    }
    checksums::write(output, &tree.version)?;
    Ok(archive)
}

/// Writes only what the install script needs, and returns the archive.
pub(crate) fn archive(
    environment: &Environment,
    arch: Arch,
    binary: &Path,
    output: &Path,
    effort: Effort,
) -> Result<PathBuf> {
    let (tree, _) = bundled_tree(environment, arch, binary, output, effort)?;
    let archive = tarball::build(environment, &tree, output, effort)?;
    checksums::write(output, &tree.version)?;
    Ok(archive)
}

fn bundled_tree(
    environment: &Environment,
    arch: Arch,
    binary: &Path,
    output: &Path,
    effort: Effort,
) -> Result<(Tree, Vec<bundle::Package>)> {
    arch.ensure_tools()?;
    let tree = Tree::new(environment, arch, binary, output)?;
    let plain = tree.scratch.join("kontiki");
    fs::rename(tree.root.join(BINARY), &plain)?;
    match bundle::check_elf(arch, &plain) {
        Err(error) if effort == Effort::Quick => {
            say(&format!("do not publish these files: {error:#}"))
        }
        checked => checked?,
    }
    let programs = bundle::attach(arch, &plain, &tree.root.join(BINARY))?;
    let copyright = tree.root.join(COPYRIGHT);
    write(&copyright, &(fs::read_to_string(&copyright)? + &licences(&programs)))?;
    Ok((tree, programs))
}

/// Returns the part of a `copyright` file that covers third-party programs.
fn licences(packages: &[bundle::Package]) -> String {
    let section = |package: &bundle::Package| {
        let bundle::Record { name, version, .. } = &package.record;
        let sources = package.address_of_sources();
        format!(
            "\n--- {name} {version}, whose sources are at {sources}\n{}\n---\n",
            package.licence
        )
    };
    packages.iter().map(section).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Options> {
        Options::parse(&text.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn wrong_options_are_refused() {
        let options = parse("--binary a --arch arm64").unwrap();
        assert_eq!((options.arch, options.binary), (Arch::Arm64, Some("a".into())));
        for wrong in ["--arch", "--arch riscv64", "--pgo --binary a", "a"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}
