//! A mock kubelet: the usage of its node, one log for all containers, and a page of HTML.

use std::{fs, io, net::SocketAddr};

use anyhow::Result;
use kontiki_api::resource_usage::CPU_WINDOW_HEADER;
use kontiki_base::{
    CancellationToken,
    https::{Handler, Limits, Listener, Stream},
    pki::{Authority, CertificateRequest, Usage},
    tasks::{TaskKind, Tasks},
    tls::{self, ClientCertificates, Roots},
};
use kontiki_json::json;
use kontiki_tests::server::Server;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::TcpListener,
    sync::watch,
};

const TASK: TaskKind = TaskKind::logged("mock kubelet");
const PAGE: &str = "<p>another origin</p>";

#[derive(Clone)]
pub(crate) struct Kubelet {
    pub(crate) port: u16,
    /// Lines with their times. Each request gets all, whatever it asks for.
    log: watch::Sender<Vec<String>>,
}

impl Kubelet {
    /// Serves until the test ends.
    pub(crate) async fn start(server: &Server) -> Result<Kubelet> {
        let pki = server.data_dir().join("pki");
        let authority = Authority {
            certificate_pem: fs::read_to_string(pki.join("ca.crt"))?,
            key_pem: fs::read_to_string(pki.join("ca.key"))?,
        };
        let addresses = vec![[127, 0, 0, 1].into()];
        let request = CertificateRequest::serving("kubelet", Vec::new(), addresses, Usage::Server);
        let (identity, roots) = (authority.issue(&request)?, Roots::load(&pki.join("ca.crt"))?);
        let config = tls::server_config(&identity, &roots, ClientCertificates::Optional, &[])?;
        let socket = TcpListener::bind("127.0.0.1:0").await?;
        let kubelet = Kubelet { port: socket.local_addr()?.port(), log: watch::Sender::default() };
        let listener = Listener::new(socket, config, Limits::new(TASK, 100));
        let (handler, tasks) = (kubelet.clone(), Tasks::new());
        tasks.clone().spawn_infallible(TASK, async move { listener.run(handler, &tasks).await });
        Ok(kubelet)
    }

    /// Appends to the log. Two lines in a row have the same time.
    pub(crate) fn write(&self, lines: impl IntoIterator<Item = impl AsRef<str>>) {
        self.log.send_modify(|log| {
            for line in lines {
                log.push(format!("2026-01-01T00:00:00.{:09}Z {}\n", log.len() / 2, line.as_ref()));
            }
        });
    }

    /// How many requests follow the log.
    pub(crate) fn followers(&self) -> usize {
        self.log.receiver_count()
    }

    async fn respond(&self, stream: Stream) -> io::Result<()> {
        let mut stream = BufReader::new(stream);
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") && stream.read_line(&mut head).await? > 0 {}
        let path = head.split(' ').nth(1).unwrap_or_default();
        let (header, body) = if path.starts_with("/stats/summary") {
            let cpu = json!({"time": "2026-01-01T00:00:00Z", "usageNanoCores": 1_000_000_000});
            let node = json!({"cpu": cpu, "memory": {"workingSetBytes": 6_u64 << 30}});
            (format!("{CPU_WINDOW_HEADER}: 15s"), json!({"node": node, "pods": []}).to_string())
        } else if path.starts_with("/containerLogs/") {
            let previous = path.contains("previous=true");
            let body = if previous { "2025-01-01T00:00:00Z the run before\n" } else { "" };
            ("Content-Type: text/plain".to_owned(), body.to_owned())
        } else {
            ("Content-Type: text/html".to_owned(), PAGE.to_owned())
        };
        let response = format!("HTTP/1.1 200 OK\r\nConnection: close\r\n{header}\r\n\r\n{body}");
        stream.write_all(response.as_bytes()).await?;
        if path.contains("follow=true") {
            self.follow(&mut stream).await?;
        }
        stream.shutdown().await
    }

    async fn follow(&self, stream: &mut BufReader<Stream>) -> io::Result<()> {
        let (mut log, mut sent) = (self.log.subscribe(), 0);
        loop {
            let new = log.borrow_and_update()[sent..].to_vec();
            sent += new.len();
            stream.write_all(new.concat().as_bytes()).await?;
            stream.flush().await?;
            tokio::select! { biased;
                _ = stream.read_u8() => return Ok(()),
                _ = log.changed() => {}
            }
        }
    }
}

impl Handler for Kubelet {
    async fn serve(&self, stream: Stream, _: SocketAddr, _: CancellationToken) {
        // Clients leave at any time.
        let _ = self.respond(stream).await;
    }
}
