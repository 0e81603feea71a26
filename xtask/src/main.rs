//! The project's development tasks: set-up, tests, continuous integration, packages, demo and bench.
//!
//! `cargo xtask VERB` works from a clean clone on a fresh Debian machine. Every verb first installs
//! its prerequisites ([`setup`]), then runs its steps and stops at the first that fails. The
//! prebuilt libraries and the installed tools live in one cache directory outside the clone
//! ([`environment`]).

mod arch;
mod bare_root;
mod bench;
mod book;
mod build;
mod chaos;
mod ci;
mod conda;
mod cross;
mod demo;
mod deny;
mod environment;
mod fuzz;
mod kubectl;
mod library;
mod libstdcxx;
mod lint;
mod package;
mod packages;
mod pgo;
mod prebuilt;
mod python;
mod release;
mod s3_servers;
mod server;
mod setup;
mod skip;
mod tables;
mod test_host;
mod testing;
mod tidy;
mod upstream;

use std::process::ExitCode;

use anyhow::{Result, bail};
use environment::Environment;

/// A task: its name, description and function.
struct Verb {
    name: &'static str,
    help: &'static str,
    run: fn(&Environment, &[String]) -> Result<()>,
}

const VERBS: &[Verb] = &[
    Verb {
        name: "bench",
        help: "build the optimised binary and measure it: api, store, node, ingress, workloads, ...",
        run: bench::run,
    },
    Verb { name: "book", help: "build the manual as a book, and check its links", run: book::run },
    Verb {
        name: "build",
        help: "build the optimised binary and print its path; --pgo: the fastest; --profiling: quick to rebuild",
        run: build::run,
    },
    Verb {
        name: "bundle",
        help: "append containerd and a node's other programs to a binary",
        run: release::bundle::run,
    },
    Verb { name: "chaos", help: "run the chaos suite (see --help)", run: chaos::run },
    Verb {
        name: "ci",
        help: "run all checks that a merge needs; --full: that a release needs",
        run: ci::run,
    },
    Verb { name: "demo", help: "the five-host demo; --check measures and exits", run: demo::run },
    Verb {
        name: "deny",
        help: "check licences, sources and advisories of crates",
        run: deny::check,
    },
    Verb { name: "fix", help: "format the code and apply clippy's suggestions", run: ci::fix },
    Verb { name: "fuzz", help: "long runs of the fuzz targets, or of one", run: fuzz::run },
    Verb { name: "lint", help: "check JavaScript, Python and shell scripts", run: lint::run },
    Verb {
        name: "lock",
        help: "pin the current versions of the bundled programs",
        run: release::bundle::lock::run,
    },
    Verb {
        name: "package",
        help: "build a Debian package that uses Debian's containerd, and print its path",
        run: package::run,
    },
    Verb {
        name: "release",
        help: "build the archive, packages, image and install script; --arch arm64, --pgo, --binary FILE",
        run: release::run,
    },
    Verb { name: "setup", help: "install and build what the other verbs need", run: setup::run },
    Verb {
        name: "sign",
        help: "sign the checksums of a release with the private key in a file",
        run: release::checksums::sign,
    },
    Verb {
        name: "tables",
        help: "generate the tables of API types from a Kubernetes source tree; --check: only compare",
        run: tables::run,
    },
    Verb {
        name: "test",
        help: "run all tests, or those of -p CRATE; other arguments filter",
        run: testing::run,
    },
    Verb {
        name: "test-host",
        help: "test a release on Debian 13 in QEMU (see --help)",
        run: test_host::run,
    },
    Verb { name: "tidy", help: "check the project's own rules", run: tidy::run },
    Verb {
        name: "upstream",
        help: "compare with Kubernetes, or run its e2e suite (see --help)",
        run: upstream::run,
    },
];

#[expect(unsafe_code, reason = "the standard library cannot set the mask")]
unsafe extern "C" {
    safe fn umask(mask: u32) -> u32;
}

fn main() -> ExitCode {
    // The modes of a release's files must not depend on the user's mask.
    umask(0o022);
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match dispatch(&arguments) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            environment::say(&format!("xtask: {error:#}"));
            ExitCode::FAILURE
        }
    }
}

fn dispatch(arguments: &[String]) -> Result<()> {
    let name = arguments.first().map_or("help", String::as_str);
    if matches!(name, "help" | "-h" | "--help") {
        for verb in VERBS {
            environment::say(&format!("cargo xtask {:<9} {}", verb.name, verb.help));
        }
        return Ok(());
    }
    let Some(verb) = VERBS.iter().find(|verb| verb.name == name) else {
        let known: Vec<&str> = VERBS.iter().map(|verb| verb.name).collect();
        bail!("unknown verb {name:?}; the verbs are {}", known.join(", "));
    };
    (verb.run)(&Environment::discover()?, &arguments[1..])
}
