//! Starts the `etcd` and `kube-apiserver` of a folder as controller-runtime's envtest does.

use std::{
    fs::{self, File},
    net::Ipv4Addr,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use http::Method;
use kontiki_base::{
    pki::{Authority, CertificateRequest, Usage},
    tls::Roots,
};
use kontiki_client::{Client, ConnectOptions, ServerList};
use kontiki_testkit::{Wait, ports};
use tempfile::TempDir;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    process::{Child, Command},
};

const START_MAX: Duration = Duration::from_mins(1);

/// An etcd and an API server. Dropping this value kills both processes.
pub struct ControlPlane {
    /// The running processes, with the API server last.
    pub processes: Vec<Child>,
    /// The interval between health checks.
    pub poll: Duration,
    /// Whether etcd syncs its writes, which it does not under envtest.
    pub is_durable: bool,
    assets: PathBuf,
    directory: TempDir,
    clients: Authority,
    roots: Roots,
    /// The API port, etcd's client port and etcd's peer port.
    ports: [u16; 3],
}

impl ControlPlane {
    /// Writes the keys, and starts nothing yet.
    pub fn new(assets: &Path) -> Result<ControlPlane> {
        let directory = tempfile::tempdir()?;
        let [serving, clients, signer] = ["serving", "clients", "signer"].map(Authority::generate);
        let serving = serving?;
        let clients = clients?;
        let signer = signer?;
        let local = vec![Ipv4Addr::LOCALHOST.into()];
        let request = CertificateRequest::serving("localhost", Vec::new(), local, Usage::Server);
        let identity = serving.issue(&request)?;
        for (name, text) in [
            ("apiserver.crt", &identity.chain_pem),
            ("apiserver.key", &identity.key_pem),
            ("client-ca.crt", &clients.certificate_pem),
            ("sa-signer.crt", &signer.certificate_pem),
            ("sa-signer.key", &signer.key_pem),
        ] {
            fs::write(directory.path().join(name), text)?;
        }
        Ok(ControlPlane {
            processes: Vec::new(),
            poll: Duration::from_millis(100),
            is_durable: false,
            assets: assets.canonicalize().with_context(|| assets.display().to_string())?,
            directory,
            clients,
            roots: Roots { pem: serving.certificate_pem },
            ports: ports::reserve()?,
        })
    }

    pub async fn start_etcd(&mut self) -> Result<()> {
        let [_, port, peer] = self.ports;
        let is_unsafe = !self.is_durable;
        let flags = format!(
            "--data-dir=data --unsafe-no-fsync={is_unsafe} --listen-peer-urls=http://127.0.0.1:{peer} \
             --listen-client-urls=http://127.0.0.1:{port} \
             --advertise-client-urls=http://127.0.0.1:{port}"
        );
        let check = async |mut stream: TcpStream| {
            let mut answer = String::new();
            stream.write_all(b"GET /health HTTP/1.0\r\n\r\n").await?;
            stream.read_to_string(&mut answer).await?;
            ensure!(answer.contains(" 200 OK"), "{answer}");
            Ok(())
        };
        self.processes.push(self.launch("etcd", &flags, port, check).await?);
        Ok(())
    }

    /// Starts the API server with further flags, and returns an administrator's client.
    pub async fn start_api(&mut self, further: &str) -> Result<Client> {
        let [port, etcd, _] = self.ports;
        let flags = format!(
            "--allow-privileged=true --authorization-mode=RBAC --bind-address=127.0.0.1 \
             --cert-dir=. --client-ca-file=client-ca.crt --disable-admission-plugins=ServiceAccount \
             --etcd-servers=http://127.0.0.1:{etcd} --secure-port={port} \
             --service-account-issuer=https://127.0.0.1:{port}/ \
             --service-account-key-file=sa-signer.crt \
             --service-account-signing-key-file=sa-signer.key \
             --service-cluster-ip-range=10.0.0.0/24 {further}"
        );
        let anonymous = self.client(None)?;
        let admin = self.client(Some("system:masters"))?;
        let check = async |_| {
            anonymous.call(Method::GET, "/healthz", None).await?;
            admin.call(Method::GET, "/api/v1/namespaces/default", None).await?;
            Ok(())
        };
        self.processes.push(self.launch("kube-apiserver", &flags, port, check).await?);
        Ok(admin)
    }

    /// Returns a client with a certificate for `group`, or without a certificate if `group` is
    /// `None`.
    pub fn client(&self, group: Option<&str>) -> Result<Client> {
        Ok(Client::remote(self.connect_options(group)?)?)
    }

    /// Returns the address and the credentials of [`ControlPlane::client`].
    pub fn connect_options(&self, group: Option<&str>) -> Result<ConnectOptions> {
        let identity = group.map(|_| self.clients.issue(&CertificateRequest::client("ann", group)));
        Ok(ConnectOptions {
            servers: ServerList::new(vec![format!("127.0.0.1:{}", self.ports[0])]),
            roots: self.roots.clone(),
            identity: identity.transpose()?,
        })
    }

    /// Returns the log of a program's latest process.
    pub fn log(&self, program: &str) -> Result<String> {
        Ok(fs::read_to_string(self.directory.path().join(program))?)
    }

    async fn launch(
        &self,
        program: &str,
        flags: &str,
        port: u16,
        check: impl AsyncFn(TcpStream) -> Result<()>,
    ) -> Result<Child> {
        let path = self.assets.join(program);
        // Envtest searches the help text for flags that only some versions have.
        let help = Command::new(&path).arg("--help").output().await;
        ensure!(help.is_ok_and(|help| help.status.success()), "{} --help fails", path.display());
        let mut child = Command::new(&path)
            .args(flags.split_whitespace())
            .current_dir(self.directory.path())
            .stderr(File::create(self.directory.path().join(program))?)
            .kill_on_drop(true)
            .spawn()?;
        let wait = Wait::new(format!("{program} is ready"), START_MAX).every(self.poll);
        loop {
            let attempt =
                async { check(TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?).await };
            let outcome = tokio::select! { biased;
                status = child.wait() => bail!("{program}: {}: {}", status?, self.log(program)?),
                outcome = attempt => outcome,
            };
            match outcome {
                Ok(()) => return Ok(child),
                Err(error) => wait.again(error).await?,
            }
        }
    }
}
