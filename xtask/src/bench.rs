//! Builds the load generators and the product, and runs them.
//!
//! `store` compares the store with a peer, and starts both: see `kontiki-bench store --help` for
//! what else it measures. `api` measures the API of one server and of three, `workloads` the
//! controllers of one server, `admission` and `custom` what policies and custom resources cost a
//! server. Servers are started unless running servers are given. `node` measures an agent,
//! `addresses`, `crowd` and `volumes` a cluster in the lab. Other arguments are passed to
//! `kontiki-bench`. Without arguments, the whole report is made against a server of its own: time
//! to ready, memory when idle, size of the binary, then each generator. Results are lines of JSON
//! on stdout. With `--pgo` first, the binary of [`pgo`] is measured; `ingress` has no such build.
//! With `--profiling` first, the profiling binary is measured, which is quick to rebuild. `page`
//! measures the figures of the manual.

use std::{fs, io::Write, path::Path, process::Command, thread, time::Duration};

use anyhow::{Context, Result, ensure};

use crate::{
    arch::Arch,
    build::{self, Profile},
    environment::{Environment, capture, run as run_command},
    package::tree::NO_DOCUMENTS,
    packages, pgo,
    release::bundle,
    server::Server,
    setup,
};

/// How long a server idles before its memory is read.
const IDLE: Duration = Duration::from_secs(5);
/// The packages and programs that the commands of the manual's page need.
const GENERATORS: &[(&str, &str)] = &[
    ("kontiki-bench", "kontiki-bench"),
    ("kontiki-chaos-suite", "kontiki-chaos"),
    ("kontiki-ingress", "kontiki-ingress-serve"),
    ("kontiki-netproxy", "kontiki-policy-changes"),
    ("kontiki-netproxy", "kontiki-service-changes"),
    ("kontiki-upstream", "kontiki-upstream"),
];

/// `cargo xtask bench [--pgo | --profiling] [ARGUMENTS...]`
pub(crate) fn run(environment: &Environment, arguments: &[String]) -> Result<()> {
    setup::for_builds(environment, &[packages::NODE, packages::PEERS])?;
    let (profile, arguments) = match arguments {
        [flag, rest @ ..] if flag == "--pgo" => return measure(&pgo::build(environment)?, rest),
        [flag, rest @ ..] if flag == "--profiling" => (Profile::Profiling, rest),
        [verb, ..] if verb == "page" => return page(environment, arguments),
        all => (Profile::Release, all),
    };
    profile.build(environment, &["kontiki-bench", "kontiki-cli", "kontiki-ingress"])?;
    measure(&profile.binary(environment, "kontiki"), arguments)
}

/// Builds the release's binary and all generators, and has the manual's figures measured.
fn page(environment: &Environment, arguments: &[String]) -> Result<()> {
    let build = last_change(environment)?;
    packages::ensure(&[("nghttp2-client", "the load on the Ingress")])?;
    let product = Profile::Release.binary(environment, "bundled/kontiki");
    fs::create_dir_all(product.with_file_name(""))?;
    bundle::attach(Arch::HOST, &build::release(environment)?, &product)?;
    build::tools(environment, GENERATORS)?;
    let built = Profile::Release.binary(environment, "");
    let path = std::env::var_os("PATH").unwrap_or_default();
    let path = std::env::join_paths([built].into_iter().chain(std::env::split_paths(&path)))?;
    let mut generator = environment.in_clone(Profile::Release.binary(environment, "kontiki-bench"));
    generator.args(arguments).args(["--build", &build, "--kontiki"]).arg(product);
    run_command(generator.env("PATH", path))
}

/// Names the last commit that has changed more than documents, and fails if the clone differs from
/// it.
fn last_change(environment: &Environment) -> Result<String> {
    let git = |words: &[&str]| capture(environment.in_clone("git").args(words).args(NO_DOCUMENTS));
    let changed = git(&["status", "--short"])?;
    ensure!(changed.is_empty(), "the figures name their commit, so commit this first:\n{changed}");
    Ok(git(&["log", "-1", "--no-show-signature", "--abbrev=8", "--format=%h"])?.trim().to_owned())
}

/// Runs the benchmarks with the `kontiki-bench` binary next to `product`.
fn measure(product: &Path, arguments: &[String]) -> Result<()> {
    let generator = || Command::new(product.with_file_name("kontiki-bench"));
    let path = product.display().to_string();
    match arguments.split_first().map(|(verb, rest)| (verb.as_str(), rest)) {
        // The Ingress is measured without a cluster around it.
        Some(("ingress", _)) => {
            let proxy = product.with_file_name("kontiki-ingress-serve");
            run_command(generator().args(arguments).arg("--proxy").arg(proxy))
        }
        Some(("store", rest)) => run_command(generator().args(store_arguments(rest, &path))),
        Some((
            verb @ ("addresses" | "api" | "cluster" | "crowd" | "envtest" | "failover" | "idle"
            | "node" | "sizing" | "volumes"),
            rest,
        )) => run_command(generator().args(with_product(verb, rest, &path))),
        Some(("admission" | "custom" | "workloads", _)) if !names_target(arguments) => {
            let server = Server::start(Command::new(product))?;
            server.wait_until_ready()?;
            run_command(server.measure(generator().args(arguments)))
        }
        Some(_) => run_command(generator().args(arguments)),
        None => report(product, generator),
    }
}

fn report(product: &Path, generator: impl Fn() -> Command) -> Result<()> {
    let server = Server::start(Command::new(product))?;
    let ready = server.wait_until_ready()?;
    thread::sleep(IDLE);
    let binary = fs::metadata(product)?.len();
    let line = format!(
        "{{\"bench\":\"server\",\"time_to_ready_ms\":{},\"idle_rss_bytes\":{},\"binary_bytes\":{binary}}}",
        ready.as_millis(),
        server.resident_bytes()?,
    );
    writeln!(std::io::stdout(), "{line}").context("cannot write to stdout")?;
    for verb in ["api", "schedule"] {
        run_command(server.measure(generator().arg(verb)))?;
    }
    Ok(())
}

/// Whether the arguments say what to measure, so that no server has to be started.
fn names_target(arguments: &[String]) -> bool {
    const FLAGS: &[&str] = &["--kontiki", "--server", "--kubeconfig", "--help"];
    let names = |word: &String| FLAGS.iter().any(|flag| word.split('=').next() == Some(flag));
    arguments.iter().any(names)
}

/// The generator's arguments for `VERB ARGUMENTS...`: with our binary, unless servers are given.
fn with_product(verb: &str, arguments: &[String], product: &str) -> Vec<String> {
    let mut words = vec![verb.to_owned()];
    if !names_target(arguments) {
        words.extend(["--kontiki".to_owned(), product.to_owned()]);
    }
    words.extend(arguments.iter().cloned());
    words
}

/// Verbs of the store's generator that start members.
const STORE_VERBS: &[&str] = &["churn", "compare", "failover", "scale"];
/// Builds the load generator's arguments for `store ARGUMENTS...`. The default verb is `compare`.
/// Adds our binary, and etcd's binary for `--peer etcd` and `--peer etcd=PATH`.
fn store_arguments(arguments: &[String], product: &str) -> Vec<String> {
    let mut given = arguments.iter().map(String::as_str).peekable();
    let mut words = vec!["store".to_owned()];
    match given.peek() {
        Some(&"run" | &"help") => {
            return words.into_iter().chain(given.map(str::to_owned)).collect();
        }
        Some(verb) if STORE_VERBS.contains(verb) => words.extend(given.next().map(str::to_owned)),
        _ => words.push("compare".to_owned()),
    }
    words.extend(["--kontiki".to_owned(), product.to_owned()]);
    while let Some(word) = given.next() {
        let peer = match word {
            "--peer" => given.next(),
            _ => word.strip_prefix("--peer="),
        };
        match peer {
            Some(peer) => {
                let path = peer.strip_prefix("etcd=").unwrap_or(peer);
                words.extend(["--peer".to_owned(), path.to_owned()]);
            }
            None => words.push(word.to_owned()),
        }
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_are_started_unless_some_are_given() {
        let cases = [
            ("", "api --kontiki k"),
            ("--members 5 --pods=1", "api --kontiki k --members 5 --pods=1"),
            ("--kubeconfig=f --pods 1", "api --kubeconfig=f --pods 1"),
            ("--server a:1 --ca x", "api --server a:1 --ca x"),
        ];
        for (given, expected) in cases {
            let given: Vec<String> = given.split_whitespace().map(str::to_owned).collect();
            assert_eq!(with_product("api", &given, "k").join(" "), expected);
        }
    }

    #[test]
    fn store_defaults_to_compare() {
        let cases = [
            ("", "store compare --kontiki k"),
            ("--peer etcd --quick put", "store compare --kontiki k --peer etcd --quick put"),
            ("scale --peer=etcd=bin/etcd", "store scale --kontiki k --peer bin/etcd"),
            ("run --endpoints a:1", "store run --endpoints a:1"),
        ];
        for (given, expected) in cases {
            let given: Vec<String> = given.split_whitespace().map(str::to_owned).collect();
            assert_eq!(store_arguments(&given, "k").join(" "), expected);
        }
    }
}
