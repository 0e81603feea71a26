//! Imports and exports archives with `ctr`. Before release 1.7 containerd has no calls for that, so
//! the client has to read and write the archive, and unpack the layers.

use std::{
    io::{self, Read},
    path::Path,
    process::Stdio,
    time::Duration,
};

use containerd_client::services::v1::{GetImageRequest, images_client::ImagesClient};
use tokio::{process::Command, task::spawn_blocking, time::timeout};
use tonic::Code;

use crate::{NAMESPACE, Runtime, programs, requests::request, snapshots};

/// The timeout of `ctr`, so that a hanging containerd does not block later imports forever.
const TIMEOUT: Duration = Duration::from_hours(2);
/// Flags that only later releases of `ctr` support. `--local` avoids the transfer service, and
/// `--sync-fs` makes an import survive a power failure.
const OPTIONAL_FLAGS: [&str; 2] = ["--local", "--sync-fs"];

/// Imports and unpacks the images of an uncompressed archive.
pub async fn import(runtime: &Runtime, mut archive: impl Read + Send + 'static) -> io::Result<()> {
    let snapshotter = snapshots::snapshotter(runtime).await.map_err(io::Error::other)?;
    let mut command = images(&runtime.socket, "import").await?;
    let (reader, mut writer) = io::pipe()?;
    command.args(["--snapshotter", &snapshotter, "-"]).stdin(reader);
    let copied = spawn_blocking(move || io::copy(&mut archive, &mut writer));
    let imported = run(command).await;
    match copied.await? {
        // A broken pipe is expected, because `ctr` does not read the padding at the end of the
        // archive.
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(error),
        _ => imported.map(drop),
    }
}

/// Writes images into an archive. Fails if containerd has discarded their layers.
pub async fn export(runtime: &Runtime, names: &[&String], archive: &Path) -> io::Result<()> {
    let mut command = images(&runtime.socket, "export").await?;
    command.arg(archive).args(names);
    run(command).await.map(drop)
}

/// Gives an image an additional name.
pub async fn tag(runtime: &Runtime, image: &str, name: &str) -> io::Result<()> {
    let mut command = images(&runtime.socket, "tag").await?;
    command.args(["--force", image, name]);
    run(command).await.map(drop)
}

/// Returns the digest that a full image name points to, or `None` if there is no such image. CRI is
/// not used, because it sees changes with a delay.
pub async fn target(runtime: &Runtime, name: &str) -> io::Result<Option<String>> {
    let get = request(GetImageRequest { name: name.to_owned() }, None);
    match ImagesClient::new(runtime.channel().clone()).get(get).await {
        Ok(reply) => Ok(reply.into_inner().image.and_then(|image| Some(image.target?.digest))),
        Err(status) if status.code() == Code::NotFound => Ok(None),
        Err(status) => Err(io::Error::other(format!("containerd: {}", status.message()))),
    }
}

async fn images(socket: &Path, verb: &str) -> io::Result<Command> {
    let program = programs::find("ctr")
        .ok_or_else(|| io::Error::other("there is no ctr in PATH; it comes with containerd"))?;
    let [mut help, mut command] = [(); 2].map(|()| {
        let mut command = Command::new(&program);
        command.arg("--address").arg(socket).args(["--namespace", NAMESPACE, "images", verb]);
        command.stdin(Stdio::null()).kill_on_drop(true);
        command
    });
    help.arg("--help");
    let help = run(help).await?;
    let is_known = |flag: &&str| help.lines().any(|line| line.trim_start().starts_with(flag));
    command.args(OPTIONAL_FLAGS.into_iter().filter(is_known));
    Ok(command)
}

/// Runs a command and returns its output. The command is consumed, because its end of a pipe must
/// be closed for the writer to stop.
async fn run(mut command: Command) -> io::Result<String> {
    let output = timeout(TIMEOUT, command.output()).await??;
    if !output.status.success() {
        let errors = String::from_utf8_lossy(&output.stderr);
        let last = errors.lines().next_back().unwrap_or("ctr has failed");
        return Err(io::Error::other(format!("{last} ({})", output.status)));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
