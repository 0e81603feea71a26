//! The processes of the comparison: the pod, and both proxies.

use std::{ffi::OsStr, fs, path::Path, time::Duration};

use anyhow::{Context, Result, bail};
use kontiki_base::pki::Authority;
use kontiki_testkit::{eventually, ports};
use tokio::{
    net::TcpStream,
    process::{Child, Command},
};

use crate::process::Process;

const PROXY_CORE: &str = "0";
pub(super) const OTHERS_CORE: &str = "1";
const START_MAX: Duration = Duration::from_secs(20);

/// What our proxy does, in nginx's words: the same headers, and as many idle connections.
const PROXY: &str = r#"
    proxy_http_version 1.1; proxy_buffering off; proxy_buffer_size 64k; proxy_buffers 4 64k;
    proxy_set_header Connection ""; proxy_set_header Host $http_host;
    proxy_set_header X-Real-IP $remote_addr; proxy_set_header X-Forwarded-For $remote_addr;
    proxy_set_header X-Forwarded-Host $http_host; proxy_set_header X-Forwarded-Port $server_port;
    proxy_set_header X-Forwarded-Proto $scheme;
    location / { proxy_pass http://pod; }"#;

/// A program that runs on one core, and is killed when it is dropped.
pub(super) fn pinned(core: &str, program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new("taskset");
    command.args(["--cpu-list", core]).arg(program).kill_on_drop(true);
    command
}

pub(super) struct Server {
    pub(super) process: Process,
    pub(super) http: u16,
    pub(super) https: u16,
    _child: Child,
}

impl Server {
    /// Answers `/small` with 1 KiB and `/large` with 256 KiB.
    pub(super) async fn pod(directory: &Path) -> Result<Server> {
        fs::write(directory.join("large"), vec![b'x'; 256 << 10])?;
        let small = "x".repeat(1 << 10);
        let server = format!("root .; sendfile on; location /small {{ return 200 {small}; }}");
        Server::configured("pod", OTHERS_CORE, directory, "", &server).await
    }

    pub(super) async fn nginx(directory: &Path, pod: &Server) -> Result<Server> {
        let upstream = format!(
            "upstream pod {{ server 127.0.0.1:{}; keepalive 1024; keepalive_requests 100000000; }}",
            pod.http
        );
        Server::configured("nginx", PROXY_CORE, directory, &upstream, PROXY).await
    }

    pub(super) async fn ours(program: &Path, pod: &Server) -> Result<Server> {
        let ports = ports::reserve::<2>()?;
        let mut command = pinned(PROXY_CORE, program);
        command.args(ports.map(|port| port.to_string())).arg(format!("127.0.0.1:{}", pod.http));
        Server::start("kontiki", command, ports).await
    }

    /// An nginx of one process, without an access log. Its key is ECDSA P-256, as ours is.
    async fn configured(
        name: &str,
        core: &str,
        directory: &Path,
        upstream: &str,
        server: &str,
    ) -> Result<Server> {
        let Authority { certificate_pem, key_pem } = Authority::generate(name)?;
        fs::write(directory.join(format!("{name}.pem")), certificate_pem + &key_pem)?;
        let [http, https] = ports::reserve::<2>()?;
        let configuration = format!(
            "daemon off; master_process off; pid {name}.pid; error_log stderr;
            events {{ worker_connections 4096; multi_accept on; }}
            http {{
                access_log off; keepalive_requests 100000000; {upstream}
                ssl_protocols TLSv1.3; ssl_certificate {name}.pem; ssl_certificate_key {name}.pem;
                server {{
                    listen 127.0.0.1:{http} backlog=4096; listen 127.0.0.1:{https} ssl http2;
                    {server}
                }}
            }}"
        );
        let file = directory.join(format!("{name}.conf"));
        fs::write(&file, configuration)?;
        let mut command = pinned(core, "nginx");
        command.arg("-p").arg(directory).arg("-c").arg(file);
        Server::start(name, command, [http, https]).await.context("is nginx installed?")
    }

    async fn start(name: &str, mut command: Command, ports: [u16; 2]) -> Result<Server> {
        let mut child = command.spawn().context("cannot run taskset")?;
        let process = Process { name: name.to_owned(), pid: child.id().unwrap_or_default() };
        let listening = eventually(format!("{name} listens"), START_MAX, async || {
            for port in ports {
                TcpStream::connect(("127.0.0.1", port)).await?;
            }
            anyhow::Ok(())
        });
        tokio::select! { biased;
            status = child.wait() => bail!("{name} ended: {}", status?),
            outcome = listening => outcome?,
        }
        Ok(Server { process, http: ports[0], https: ports[1], _child: child })
    }
}
