//! `kontiki import --rehearse`: imports into a folder, and serves it while the old cluster runs on.
//!
//! The server has no controllers and no agent. Its network namespace has only a loopback device, so
//! no webhook, kubelet or audit backend of the old cluster can hear from it. This command passes
//! connections in.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
    path::Path,
    process::Stdio,
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use futures::{StreamExt, stream::FuturesUnordered};
use kontiki_command::output::Output;
use kontiki_import_plan::{Choices, Settings, Severity};
use kontiki_netlink::link;
use rustix::{
    process::{Pid, Signal, kill_process},
    thread::UnshareFlags,
};
use tokio::{
    net::{TcpListener, TcpStream},
    process::{Child, Command},
    signal::unix::{SignalKind, signal},
};

use crate::{old::Installation, preparation::Preparation, settings, steps};

const START_MAX: Duration = Duration::from_secs(300);
const CONNECTIONS_MAX: usize = 256;

pub(crate) async fn run(folder: &Path, choices: &Choices) -> Result<()> {
    ensure!(rustix::process::geteuid().is_root(), "only root can do this; run it with sudo");
    let folder = &std::path::absolute(folder)?;
    let is_new = folder.read_dir().map_or(true, |mut entries| entries.next().is_none());
    ensure!(is_new, "{} is not empty; name a new folder", folder.display());
    let old = Installation::find()?;
    let control = old.require_control()?;
    let credentials = control.key_files.administrator()?;
    let client = credentials.client(std::slice::from_ref(&control.local_address))?;
    let mut preparation = Preparation::read(&old, &client, choices).await?;
    Output.data(&preparation.report())?;
    let mut findings = preparation.plan.findings.iter();
    ensure!(
        !findings.any(|finding| matches!(finding.severity, Severity::Blocker)),
        "this cluster cannot be imported as it is; see above"
    );
    kontiki_files::create_private_directory(folder)?;
    std::fs::set_permissions(folder, std::os::unix::fs::PermissionsExt::from_mode(0o700))?;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let address = listener.local_addr()?;
    settings::add_client_cas(&mut preparation.settings, control, &folder.join("client-ca.crt"))?;
    isolate(&mut preparation.settings, folder, address.port());
    let (server, options) = settings::check_server(&preparation.settings, false)?;
    preparation.write(folder, &server, options.event_ttl).await?;
    kontiki_files::write_private(
        &folder.join("config.yaml"),
        &settings::render(&preparation.settings),
    )?;
    let count = preparation.plan.objects.len();
    drop(preparation);

    leave_the_network()?;
    let mut interrupted = signal(SignalKind::interrupt())?;
    let mut terminated = signal(SignalKind::terminate())?;
    let mut server = start_server(folder)?;
    let log = folder.join("server.log");
    let serving = async {
        let client = &credentials.client(&[address.to_string()])?.without_retries();
        let is_ready = || async { Ok(client.call(http::Method::GET, "/readyz", None).await?) };
        steps::until(START_MAX, "the server does not get ready", is_ready).await?;
        let kubeconfig = folder.join("kubeconfig");
        std::fs::copy(folder.join("admin.kubeconfig"), &kubeconfig)?;
        let path = kubeconfig.display();
        Output.line(&format!(
            "ready with {count} objects: try `kubectl --kubeconfig {path} get all -A`"
        ))?;
        pass_connections(&listener, address).await
    };
    let outcome = tokio::select! { biased;
        _ = interrupted.recv() => Ok(()),
        _ = terminated.recv() => Ok(()),
        _ = server.wait() => bail!("the server has ended; see {}", log.display()),
        outcome = serving => outcome,
    };
    if let Some(pid) = server.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)) {
        let _ = kill_process(pid, Signal::TERM);
    }
    server.wait().await?;
    Output.note(&format!("Delete {}: it has the cluster's keys and Secrets.", folder.display()));
    outcome
}

/// Changes the settings of the first server to those of a server that acts on nothing.
fn isolate(settings: &mut Settings, folder: &Path, port: u16) {
    let inside = |name: &str| folder.join(name).to_string_lossy().into_owned();
    if settings.contains_key("audit-log-path") {
        settings.insert("audit-log-path".to_owned(), inside("audit.log").into());
    }
    // Requests would wait for a webhook that is out of reach.
    settings.retain(|key, _| !key.starts_with("audit-webhook-") && key != "node-ip");
    let is_ipv6_first = settings.get("service-cidr").is_some_and(|ranges| {
        ranges.to_string().split(',').next().is_some_and(|first| first.contains(':'))
    });
    let own = [
        ("advertise-address", if is_ipv6_first { "::1" } else { "127.0.0.1" }.into()),
        ("api-port", port.into()),
        ("data-dir", folder.to_string_lossy().into()),
        ("disable", ["scheduler", "controllers", "gateway", "ingress"].into()),
        ("manifests-dir", inside("no-manifests").into()),
        ("no-agent", true.into()),
    ];
    settings.remove("bind-address");
    settings.extend(own.map(|(key, value)| (key.to_owned(), value)));
}

/// Moves this thread, with its later sockets and children, to a new network namespace. Sockets that
/// are open stay in the host's.
fn leave_the_network() -> Result<()> {
    #[expect(unsafe_code, reason = "only unsharing the table of descriptors is unsafe")]
    let unshared = unsafe { rustix::thread::unshare_unsafe(UnshareFlags::NEWNET) };
    unshared.context("cannot create a network namespace")?;
    Ok(link::set_up(&link::get("lo")?, None)?)
}

fn start_server(folder: &Path) -> Result<Child> {
    let log = std::fs::File::create(folder.join("server.log"))?;
    let mut command = Command::new(std::env::current_exe()?);
    command.arg("server").arg("--config").arg(folder.join("config.yaml"));
    // A variable such as `KONTIKI_BACKUP_DIR` would beat the file.
    command.env_clear().stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
    let end_with_parent =
        || Ok(rustix::process::set_parent_process_death_signal(Some(Signal::TERM))?);
    #[expect(unsafe_code, reason = "the closure makes one system call, which is safe after a fork")]
    unsafe {
        command.pre_exec(end_with_parent);
    }
    command.spawn().context("cannot start the server")
}

async fn pass_connections(listener: &TcpListener, server: SocketAddr) -> Result<()> {
    let pass = async |mut client: TcpStream| -> io::Result<()> {
        let mut server = TcpStream::connect(server).await?;
        tokio::io::copy_bidirectional(&mut client, &mut server).await.map(drop)
    };
    let mut connections = FuturesUnordered::new();
    loop {
        tokio::select! { biased;
            Some(_) = connections.next() => {}
            accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => {
                connections.push(pass(accepted?.0));
            }
        }
    }
}
