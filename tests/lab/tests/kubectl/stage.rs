//! Where the transcripts play: a lab with a server that is also a node, a worker, an image with a
//! shell, and the `kubectl`s of this machine.

use std::{
    fs,
    io::Write,
    path::PathBuf,
    process::{Child, Command, Stdio},
    thread,
    time::Duration,
};

use anyhow::{Result, ensure};
use kontiki_base::pki::{self, Authority};
use kontiki_gpu_driver as gpu;
use kontiki_lab::{busybox, cluster::Cluster};
use kontiki_testkit::programs::Kubectl;
use tempfile::TempDir;
use tokio::runtime::Runtime;

/// The server, which is a node too. The pods of the tests are on the other node.
const SERVER: &str = "s1";
/// The node that pods are put on.
const WORKER: &str = "w1";
/// The timeout for a new namespace to get its default service account.
const ACCOUNT_MAX: Duration = Duration::from_secs(120);

pub(crate) struct Stage {
    /// Runs the drivers of the worker's pretended GPUs. It ends before their host does.
    _drivers: Runtime,
    cluster: Cluster,
    directory: TempDir,
}

impl Stage {
    pub(crate) fn start() -> Stage {
        Stage::try_start().expect("a cluster of two nodes; this needs root and containerd")
    }

    fn try_start() -> Result<Stage> {
        let cluster = Cluster::builder()
            .agents_on(&[SERVER])
            .workers(1)
            .server_flags(&["--tls-san=10.99.0.1,127.0.0.1"])
            .node_flags(&["--node-status-update-frequency=500ms"])
            .start()?;
        cluster.balance()?;
        let directory = tempfile::Builder::new().prefix("kontiki-kubectl-").tempdir()?;
        let drivers = offer_gpus(&cluster)?;
        let stage = Stage { _drivers: drivers, cluster, directory };
        busybox::distribute(&stage.cluster)?;
        Ok(stage)
    }

    /// Returns a session with a namespace and a directory for one version's transcript.
    pub(crate) fn session<'a>(&'a self, kubectl: &'a Kubectl, name: &str) -> Session<'a> {
        let namespace = format!("v{}-{name}", kubectl.version.replace('.', "-"));
        let directory = self.directory.path().join(&namespace);
        fs::create_dir_all(&directory).expect("a folder");
        let session = Session { stage: self, kubectl, namespace, directory };
        session.write("edit.sh", "#!/bin/sh\nsed -i 's/x: .*/x: edited/' \"$1\"\n");
        session.write("spoil.sh", "#!/bin/sh\nsed -i 's/^kind: .*/kind: ConfigMaps/' \"$1\"\n");
        for script in ["edit.sh", "spoil.sh"] {
            let mode = std::os::unix::fs::PermissionsExt::from_mode(0o755);
            fs::set_permissions(session.directory.join(script), mode).expect("a script");
        }
        // Incompressible, and more than any buffer on the way.
        let mut state = 1u32;
        let noise = std::iter::repeat_with(|| {
            state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
            (state >> 24) as u8
        });
        let noise: Vec<u8> = noise.take(3_000_000).collect();
        fs::write(session.directory.join("blob"), noise).expect("a file");
        let made = session.run(&["create", "namespace", &session.namespace]);
        assert_eq!(made.code, 0, "{}", made.output);
        let has_account = || {
            let account = session.run(&["get", "serviceaccount", "default"]);
            ensure!(account.code == 0, "{}", account.output);
            Ok(())
        };
        self.cluster
            .eventually_blocking("there is a service account", ACCOUNT_MAX, has_account)
            .expect("controllers run");
        session
    }
}

/// Starts drivers that pretend that the worker has eight GPUs: a device plugin and a DRA driver.
fn offer_gpus(cluster: &Cluster) -> Result<Runtime> {
    // Through process 1 of the host, because the sockets' paths on its disk are too long.
    let root = PathBuf::from(format!("/proc/{}/root", cluster.lab().host(WORKER)?.init_pid()?));
    let mut options = gpu::Options::new(root.join("var/lib/kubelet"));
    options.cdi_dir = root.join("run/cdi");
    let counted = gpu::Driver::new(options.clone());
    let claimed = gpu::Driver::with_claims(options, cluster.client(&[SERVER])?, WORKER);
    let runtime = cluster.lab().lan().network()?.runtime(1)?;
    for driver in [counted, claimed] {
        runtime.spawn(async move { driver.serve().await.expect("the driver serves") });
    }
    Ok(runtime)
}

/// Where one `kubectl` plays one transcript.
pub(crate) struct Session<'a> {
    stage: &'a Stage,
    pub(crate) kubectl: &'a Kubectl,
    pub(crate) namespace: String,
    directory: PathBuf,
}

/// The exit code and output of a command.
pub(crate) struct Finished {
    /// 124 if it took too long.
    pub(crate) code: i32,
    /// Both outputs.
    pub(crate) output: String,
}

impl Session<'_> {
    /// Replaces the placeholders in a transcript with this session's values.
    pub(crate) fn fill(&self, text: &str) -> String {
        let mut text = text
            .replace("{ns}", &self.namespace)
            .replace("{node}", WORKER)
            .replace("{image}", busybox::IMAGE)
            .replace("{here}", &self.directory.display().to_string());
        if text.contains("{key}") {
            let own = Authority::generate("test").expect("a certificate");
            text = text.replace("{certificate}", &own.certificate_pem.replace('\n', "\n  "));
            text = text.replace("{key}", &own.key_pem.replace('\n', "\n  "));
        }
        if text.contains("{request}") {
            text = text.replace("{request}", &self.signing_request());
        }
        text
    }

    /// A request for a certificate, in base64 of its PEM.
    fn signing_request(&self) -> String {
        let (request, _) = pki::signing_request().expect("a key");
        self.write("request.pem", &request);
        let mut command = Command::new("base64");
        let output = command.args(["-w0", "request.pem"]).current_dir(&self.directory).output();
        String::from_utf8_lossy(&output.expect("base64 runs").stdout).into_owned()
    }

    pub(crate) fn write(&self, name: &str, text: &str) {
        let path = self.directory.join(name);
        fs::create_dir_all(path.parent().expect("a folder")).expect("a folder");
        fs::write(path, text).expect("a file");
    }

    pub(crate) fn read(&self, name: &str) -> Vec<u8> {
        fs::read(self.directory.join(name)).unwrap_or_default()
    }

    /// Runs kubectl to its end.
    pub(crate) fn kubectl(
        &self,
        variables: &[(String, String)],
        words: &[String],
        input: &str,
    ) -> Finished {
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        let mut command = Command::new("timeout");
        command.args(["--kill-after=5", "70"]).arg(&self.kubectl.program);
        self.prepare(&mut command, &words);
        command.envs(variables.iter().map(|(name, value)| (name, value)));
        finish(command, input)
    }

    /// Runs kubectl to its end without variables and input.
    pub(crate) fn run(&self, words: &[&str]) -> Finished {
        let words: Vec<String> = words.iter().map(|word| (*word).to_owned()).collect();
        self.kubectl(&[], &words, "")
    }

    /// Runs kubectl and returns its output; panics if it fails.
    pub(crate) fn ok(&self, words: &[&str]) -> String {
        let finished = self.run(words);
        let version = &self.kubectl.version;
        assert_eq!(finished.code, 0, "kubectl {version} {words:?}: {}", finished.output);
        finished.output
    }

    /// A shell command in which `kubectl` is this one, in this namespace.
    pub(crate) fn shell(&self, script: &str) -> Finished {
        let mut command = Command::new("timeout");
        let kubectl = format!(
            "kubectl() {{ {} --cache-dir={} -n {} \"$@\"; }}; export -f kubectl; {script}",
            self.kubectl.program.display(),
            self.cache().display(),
            self.namespace
        );
        command.args(["--kill-after=5", "70", "bash", "-c", &kubectl]);
        self.confine(&mut command);
        command.env("SHELL", "/bin/bash");
        finish(command, "")
    }

    /// Starts a command that does not end by itself.
    pub(crate) fn follow(&self, words: &[&str]) -> Follower {
        let mut command = Command::new(&self.kubectl.program);
        self.prepare(&mut command, words);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::inherit());
        let mut child = command.spawn().expect("kubectl starts");
        let stdout = child.stdout.take().expect("piped");
        let (sender, lines) = std::sync::mpsc::channel();
        thread::spawn(move || {
            for line in
                std::io::BufRead::lines(std::io::BufReader::new(stdout)).map_while(Result::ok)
            {
                if sender.send(line).is_err() {
                    return;
                }
            }
        });
        let name = format!("{} {}", self.kubectl.version, words.join(" "));
        Follower { name, child, lines }
    }

    fn prepare(&self, command: &mut Command, words: &[&str]) {
        command.arg("--cache-dir").arg(self.cache());
        // Flags of kubectl's own go before a `--`.
        command.args(["-n", &self.namespace]).args(words);
        self.confine(command);
    }

    /// Keeps all files that a command writes in this directory.
    fn confine(&self, command: &mut Command) {
        command.current_dir(&self.directory).env("KUBECONFIG", self.kubeconfig());
        command.env("HOME", &self.directory).env("TMPDIR", &self.directory);
    }

    fn cache(&self) -> PathBuf {
        self.stage.directory.path().join(format!("cache-{}", self.kubectl.version))
    }

    fn kubeconfig(&self) -> PathBuf {
        self.stage.cluster.kubeconfig("machine.kubeconfig")
    }
}

/// A `kubectl` that goes on until this is dropped.
pub(crate) struct Follower {
    name: String,
    pub(crate) child: Child,
    lines: std::sync::mpsc::Receiver<String>,
}

impl Follower {
    /// Its next line.
    #[track_caller]
    pub(crate) fn line(&mut self) -> String {
        self.lines.recv_timeout(Duration::from_secs(60)).unwrap_or_else(|error| {
            let status = self.child.try_wait();
            panic!("no other line of {}: {error}; it ended with {status:?}", self.name)
        })
    }

    /// Writes a line to its standard input.
    pub(crate) fn write_line(&mut self, line: &str) {
        let stdin = self.child.stdin.as_mut().expect("piped");
        writeln!(stdin, "{line}").expect("it listens");
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn finish(mut command: Command, input: &str) -> Finished {
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("timeout starts");
    let mut stdin = child.stdin.take().expect("piped");
    let input = input.to_owned();
    let writer = thread::spawn(move || {
        let _ = stdin.write_all(input.as_bytes());
    });
    let output = child.wait_with_output().expect("it ends");
    let _ = writer.join();
    let text = [output.stdout, output.stderr].map(|o| String::from_utf8_lossy(&o).into_owned());
    Finished { code: output.status.code().unwrap_or(-1), output: text.concat() }
}
