//! Builds the load generators and the product, and runs them.
//!
//! `store` compares the store with a peer, both started for it: see `kontiki-bench store --help`
//! for what else it measures. `api` measures the API of one server and of three, `workloads` the
//! controllers of one, `admission` and `custom` what policies and custom resources cost it; they are
//! started for it unless running servers are given. `node` measures an agent. Other arguments are
//! passed to `kontiki-bench`. Without any, the whole report is made against a server of its own:
//! time to ready, memory when idle, size of the binary, then each generator. Results are lines of
//! JSON on stdout.

use std::{
    fs,
    io::Write,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};

use crate::{
    build::Profile,
    environment::{Environment, run as run_command, say},
    setup,
};

/// How long the server may take to become ready.
const READY_MAX: Duration = Duration::from_secs(60);
/// How long a server idles before its memory is read.
const IDLE: Duration = Duration::from_secs(5);

/// `cargo xtask bench [ARGUMENTS...]`
pub(crate) fn run(environment: &Environment, arguments: &[String]) -> Result<()> {
    setup::for_builds(environment)?;
    Profile::Release.build(environment)?;
    if arguments.first().is_some_and(|verb| verb == "ingress") {
        return ingress(environment, arguments);
    }
    if let Some(("store", rest)) = arguments.split_first().map(|(verb, rest)| (verb.as_str(), rest))
    {
        let product = Profile::Release.binary(environment, "kontiki").display().to_string();
        return run_command(generator(environment).args(store_arguments(rest, &product)));
    }
    if let Some((verb @ ("api" | "node"), rest)) =
        arguments.split_first().map(|(verb, rest)| (verb.as_str(), rest))
    {
        let product = Profile::Release.binary(environment, "kontiki").display().to_string();
        return run_command(generator(environment).args(with_product(verb, rest, &product)));
    }
    let has_server = |verb: &String| ["admission", "custom", "workloads"].contains(&verb.as_str());
    let starts_server = arguments.first().is_some_and(has_server) && !names_target(arguments);
    if !arguments.is_empty() && !starts_server {
        return run_command(generator(environment).args(arguments));
    }
    let server = Server::start(&Profile::Release.binary(environment, "kontiki"))?;
    if starts_server {
        server.wait_until_ready()?;
        return run_command(server.measure(generator(environment).args(arguments)));
    }
    let ready = server.wait_until_ready()?;
    thread::sleep(IDLE);
    let binary = fs::metadata(Profile::Release.binary(environment, "kontiki"))?.len();
    let line = format!(
        "{{\"bench\":\"server\",\"time_to_ready_ms\":{},\"idle_rss_bytes\":{},\"binary_bytes\":{binary}}}",
        ready.as_millis(),
        server.resident_bytes()?,
    );
    writeln!(std::io::stdout(), "{line}").context("cannot write to stdout")?;
    for verb in ["api", "schedule"] {
        run_command(server.measure(generator(environment).arg(verb)))?;
    }
    Ok(())
}

/// Measures the Ingress without a cluster around it.
fn ingress(environment: &Environment, arguments: &[String]) -> Result<()> {
    let proxy = Profile::Release.binary(environment, "kontiki-ingress-serve");
    run_command(generator(environment).args(arguments).arg("--proxy").arg(proxy))
}

fn generator(environment: &Environment) -> Command {
    Command::new(Profile::Release.binary(environment, "kontiki-bench"))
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
/// What the generator is given for `store ARGUMENTS...`: a comparison unless another verb is
/// named, our binary, and the peer's for `--peer etcd` and `--peer etcd=PATH`.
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

/// The server to measure. Dropping it kills the process and deletes its folder.
struct Server {
    child: Child,
    program: PathBuf,
    folder: PathBuf,
    started: Instant,
}

impl Server {
    fn start(program: &Path) -> Result<Server> {
        let folder = std::env::temp_dir().join(format!("kontiki-bench-{}", std::process::id()));
        fs::create_dir_all(&folder)?;
        let log = fs::File::create(folder.join("log"))?;
        let flags = [
            "server",
            "--no-agent",
            "--node-name=bench",
            "--bind-address=127.0.0.1",
            "--api-port=16443",
            "--peer-port=12380",
            "--store-port=12379",
        ];
        let started = Instant::now();
        let child = Command::new(program)
            .args(flags)
            .arg("--data-dir")
            .arg(folder.join("data"))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .with_context(|| format!("cannot start {}", program.display()))?;
        Ok(Server { child, program: program.to_path_buf(), folder, started })
    }

    /// Adds to a generator's command what it is to measure.
    fn measure<'a>(&self, generator: &'a mut Command) -> &'a mut Command {
        let pid = format!("--pid=server={}", self.child.id());
        generator.arg("--kubeconfig").arg(self.kubeconfig()).arg(pid)
    }

    fn kubeconfig(&self) -> PathBuf {
        self.folder.join("data/admin.kubeconfig")
    }

    fn wait_until_ready(&self) -> Result<Duration> {
        loop {
            let probe = Command::new(&self.program)
                .args(["get", "--raw=/readyz", "--kubeconfig"])
                .arg(self.kubeconfig())
                .output()?;
            if probe.status.success() {
                return Ok(self.started.elapsed());
            }
            ensure!(
                self.started.elapsed() < READY_MAX,
                "the server is not ready: {}",
                String::from_utf8_lossy(&probe.stderr).trim()
            );
            thread::sleep(Duration::from_millis(10));
        }
    }

    fn resident_bytes(&self) -> Result<u64> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.child.id()))?;
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
        let kibibytes = line.and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok());
        Ok(kibibytes.context("no VmRSS")? * 1024)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if let Err(error) = self.child.kill().and_then(|()| self.child.wait().map(|_| ())) {
            say(&format!("cannot stop the server: {error}"));
        }
        let _ = fs::remove_dir_all(&self.folder);
    }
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
