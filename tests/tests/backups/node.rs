//! A stand-in for a kubelet, whose volumes are plain files. The product's own child process saves and
//! restores them, so these tests need neither root nor containers.

use std::{collections::BTreeMap, fs, net::Ipv4Addr, path::PathBuf, process::Stdio, sync::Arc};

use anyhow::{Context, Result, bail, ensure};
use kontiki_base::{
    pki::{Authority, CertificateRequest, Usage},
    tls::{self, ClientCertificates, Roots},
};
use kontiki_json::{Value, json};
use kontiki_tests::{command::kontiki_binary, server::Server};
use kontiki_transfer::{File, Frame, Link, Message, Outcome, PROTOCOL, PauseTooLong, Task};
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    process::Command,
    task::JoinSet,
};

/// What the node does when it is asked to save a volume.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    Fails,
    Hangs,
    NeedsTooLongAPause,
}

struct Disk {
    directory: TempDir,
    /// The faults to inject, by volume name.
    faults: Mutex<BTreeMap<String, Fault>>,
}

pub(super) struct Node {
    pub(super) name: String,
    disk: Arc<Disk>,
    port: u16,
    _serving: JoinSet<()>,
}

impl Node {
    pub(super) async fn start(name: &str, server: &Server) -> Result<Node> {
        let pki = server.data_dir().join("pki");
        let authority = Authority {
            certificate_pem: fs::read_to_string(pki.join("ca.crt"))?,
            key_pem: fs::read_to_string(pki.join("ca.key"))?,
        };
        let addresses = vec![Ipv4Addr::LOCALHOST.into()];
        let identity = authority.issue(&CertificateRequest::serving(
            name,
            vec![],
            addresses,
            Usage::Server,
        ))?;
        let roots = Roots::load(&pki.join("ca.crt"))?;
        let acceptor = tls::server_config(identity, &roots, ClientCertificates::Required, &[])?;
        let [port] = kontiki_testkit::ports::reserve()?;
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await?;
        let disk = Arc::new(Disk { directory: tempfile::tempdir()?, faults: Mutex::default() });
        let served = disk.clone();
        let mut serving = JoinSet::new();
        serving.spawn(async move {
            let mut sessions = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                sessions.spawn(Box::pin(served.clone().serve(acceptor.clone(), stream)));
            }
        });
        Ok(Node { name: name.to_owned(), disk, port, _serving: serving })
    }

    pub(super) fn object(&self) -> Value {
        json!({
            "apiVersion": "v1", "kind": "Node",
            "metadata": {"name": self.name, "annotations": {"kontiki.dev/local-volumes": "/volumes"}},
            "status": {
                "daemonEndpoints": {"kubeletEndpoint": {"Port": self.port}},
                "addresses": [{"type": "InternalIP", "address": "127.0.0.1"}],
                "conditions": [{"type": "Ready", "status": "True"}],
            },
        })
    }

    pub(super) fn image(&self, volume: &str) -> PathBuf {
        self.disk.image(volume)
    }

    pub(super) fn set_fault(&self, volume: &str, fault: Option<Fault>) {
        let mut faults = self.disk.faults.lock();
        faults.remove(volume);
        faults.extend(fault.map(|fault| (volume.to_owned(), fault)));
    }
}

impl Disk {
    fn image(&self, volume: &str) -> PathBuf {
        self.directory.path().join(format!("{volume}.img"))
    }

    async fn serve(self: Arc<Self>, acceptor: tls::Acceptor, stream: TcpStream) -> Result<()> {
        stream.set_nodelay(true)?;
        let mut stream = acceptor.accept(stream).await?;
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(stream.read_u8().await?);
        }
        ensure!(String::from_utf8(head)?.contains("kontiki-generation: "), "no generation");
        let answer = format!(
            "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: {PROTOCOL}\r\n\r\n"
        );
        stream.write_all(answer.as_bytes()).await?;
        let (input, output) = tokio::io::split(stream);
        let mut link = Link::new(input, output);
        let outcome = Box::pin(self.work(&mut link)).await;
        let last = outcome.map_or_else(|error| Message::Failed(error.to_string()), Message::Done);
        link.sender.message(&last).await?;
        while link.receiver.receive().await.is_ok() {}
        Ok(())
    }

    async fn work(&self, link: &mut Link) -> Result<Outcome> {
        let Frame::Message(Message::Start(task)) = link.receiver.receive().await? else {
            bail!("the session has no task");
        };
        match &task {
            Task::Inspect(File::Image(volume)) => {
                let size = self.image(volume).metadata().ok().map(|found| found.len());
                Ok(Outcome { size, ..Outcome::default() })
            }
            Task::Backup { volume, .. } => {
                let fault = || self.faults.lock().get(volume).copied();
                while fault() == Some(Fault::Hangs) {
                    link.sender.message(&Message::Alive).await?;
                    tokio::time::sleep(std::time::Duration::from_millis(100)).await;
                }
                if fault() == Some(Fault::NeedsTooLongAPause) {
                    bail!(PauseTooLong::new("it was not frozen"));
                }
                ensure!(fault().is_none(), "the disk fails");
                link.sender.message(&Message::Ready).await?;
                link.receiver.receive().await?;
                let copy = tempfile::NamedTempFile::new_in(self.directory.path())?;
                fs::copy(self.image(volume), &copy)?;
                link.sender.message(&Message::Copied).await?;
                relay(&task, copy.path().to_owned(), link).await
            }
            Task::Restore { volume, .. } => {
                let incoming = self.image(volume).with_extension("incoming");
                let outcome = relay(&task, incoming.clone(), link).await?;
                fs::rename(incoming, self.image(volume))?;
                Ok(outcome)
            }
            _ => bail!("the stand-in cannot do {task:?}"),
        }
    }
}

async fn relay(task: &Task, image: PathBuf, server: &mut Link) -> Result<Outcome> {
    let mut command = Command::new(kontiki_binary()?);
    command.arg("volume-repository").arg(image).kill_on_drop(true);
    let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    let (input, output) = process.stdout.take().zip(process.stdin.take()).context("no pipes")?;
    let mut child = Link::new(input, output);
    child.sender.message(&Message::Start(task.clone())).await?;
    loop {
        tokio::select! {
            frame = child.receiver.receive() => match frame? {
                Frame::Data(bytes) => server.sender.data(&bytes).await?,
                Frame::Message(Message::Done(outcome)) => return Ok(outcome),
                Frame::Message(Message::Ready) => child.sender.message(&Message::Continue).await?,
                Frame::Message(progress) => server.sender.message(&progress).await?,
            },
            frame = server.receiver.receive() => {
                if let Frame::Data(bytes) = frame? {
                    child.sender.data(&bytes).await?;
                }
            }
        }
    }
}
