//! Backups to real S3 servers. `cargo xtask setup` installs Garage, and `ci --full` the others.

use std::{
    fs::{self, File},
    net::{Ipv4Addr, TcpStream},
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context, Result, ensure};
use kontiki_testkit::{eventually_blocking, ports, programs};
use kontiki_tests::{
    TIMEOUT,
    command::{kontiki, run},
    server::Server,
};
use tempfile::TempDir;

use super::{PREFIX, REGION, proxy, python_script, write_certificates};
use crate::backups::{Helper, LAST_SUCCESS, create, doctor, problems, rises, text, until};

/// An access key ID in the only format that Garage accepts.
const KEY_ID: &str = "GK0123456789abcdef01234567";
const SECRET: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";
/// The number of filler objects: one more than fits on a page of a listing.
const FILLERS: &str = "1001";

/// A real server, with the bucket `bucket` once it is prepared.
struct Store {
    helper: Option<Helper>,
    directory: TempDir,
    port: u16,
    /// The URL at which botocore reaches the server.
    endpoint: String,
    /// The flags that, together with `variables`, tell Kontiki how to reach the server.
    address_flags: Vec<String>,
    variables: Vec<(&'static str, String)>,
}

impl Store {
    fn new(scheme: &str) -> Result<Store> {
        let directory = tempfile::tempdir()?;
        let [port] = ports::reserve()?;
        let endpoint = format!("{scheme}://127.0.0.1:{port}");
        write_certificates(directory.path())?;
        let address_flags = vec![format!("--backup-s3-endpoint={endpoint}")];
        let store =
            Store { helper: None, directory, port, endpoint, address_flags, variables: Vec::new() };
        store.write_credentials(SECRET)?;
        fs::create_dir(store.path("data"))?;
        Ok(store)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn write_credentials(&self, secret: &str) -> Result<()> {
        let text = format!("aws_access_key_id = {KEY_ID}\naws_secret_access_key = {secret}\n");
        Ok(fs::write(self.path("credentials"), text)?)
    }

    fn start(&mut self, command: &mut Command) -> Result<()> {
        let log = File::create(self.path("log"))?;
        command.env("HOME", self.directory.path()).stdin(Stdio::null());
        self.helper = Some(Helper(command.stdout(log.try_clone()?).stderr(log).spawn()?));
        eventually_blocking("the S3 server listens", TIMEOUT, || {
            let connected = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port)).map(drop);
            connected.with_context(|| fs::read_to_string(self.path("log")).unwrap_or_default())
        })
    }

    /// Runs `s3_admin.py`, and returns its lines.
    fn admin(&self, words: &[&str]) -> Result<Vec<String>> {
        let mut command = python_script("s3_admin.py")?;
        command.arg(&self.endpoint).arg(self.path("ca.crt"));
        command.args([KEY_ID, SECRET, REGION]).args(words).env("AWS_EC2_METADATA_DISABLED", "true");
        Ok(run(command, None)?.success()?.lines().map(str::to_owned).collect())
    }

    fn backups(&self) -> Result<Vec<String>> {
        let mut keys = self.admin(&["keys"])?;
        keys.retain(|key| key.ends_with(".backup"));
        Ok(keys)
    }

    fn flags(&self) -> Vec<String> {
        let mut flags = self.address_flags.clone();
        flags.extend([
            "--backup-s3-bucket=bucket".to_owned(),
            format!("--backup-s3-prefix={PREFIX}"),
            format!("--backup-s3-region={REGION}"),
            format!("--backup-s3-ca-file={}", text(&self.path("ca.crt"))),
            format!("--backup-s3-credentials-file={}", text(&self.path("credentials"))),
        ]);
        flags
    }

    fn restore_command(&self, data_dir: &Path) -> Result<Command> {
        let mut command = kontiki(&["snapshot", "restore", "latest", "--new-keys"])?;
        command.args(["--node-name=one", "--data-dir"]).arg(data_dir).args(self.flags());
        command.envs(self.variables.clone());
        Ok(command)
    }
}

/// Whether a server lists the interrupted uploads below a prefix.
#[derive(Clone, Copy, PartialEq)]
enum Uploads {
    Listed,
    NotListed,
}

/// Takes a small backup and a multipart backup, and restores the latter from the second page of a
/// listing.
async fn back_up_and_restore(store: &Store, uploads: Uploads) -> Result<()> {
    store.admin(&["fill", &format!("{PREFIX}/kontiki-0-"), FILLERS])?;
    let flags = store.flags();
    let mut server = Server::new("one")?
        .with(&flags.iter().map(String::as_str).collect::<Vec<_>>())
        .with(&["--backup-retention=1"])
        .with(&crate::backups::NO_TIERS)
        .with_variables(&store.variables);
    server.start_ready().await?;
    rises(&server, LAST_SUCCESS, 0.0).await?;
    let first = store.backups()?.pop().context("no backup")?;
    store.admin(&["interrupt", &first])?;
    assert_eq!(store.admin(&["uploads", &first])?.len(), 1);

    for number in 0..10 {
        create(&server, &format!("large-{number}"), 1_000_000).await?;
    }
    server.kontiki(&["backup", "now"])?.success()?;
    until(&server, "retention", || Ok(!store.backups()?.contains(&first))).await?;
    let size = server.get("/kontiki/v1/backups").await?["backups"][0]["bytes"].as_u64();
    ensure!(size > Some(8 << 20), "the backup has {size:?} bytes");
    if uploads == Uploads::Listed {
        assert_eq!(store.admin(&["uploads", &first])?, Vec::<String>::new());
    }
    let report = doctor::report(&server)?;
    ensure!(report.starts_with("No problems"), "{report}");
    ensure!(!store.admin(&["keys"])?.iter().any(|key| key.contains("/probe-")), "a probe is left");
    assert_eq!(problems(&server), Vec::<String>::new());
    server.kill()?;

    // A restore verifies the checksums of all that it has read.
    run(store.restore_command(&store.path("restored"))?, None)?.success()?;
    store.write_credentials("wrong")?;
    let refused = run(store.restore_command(&store.path("refused"))?, None)?.failure()?;
    ensure!(refused.contains("403 Forbidden"), "{refused}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn garage_keeps_backups() -> Result<()> {
    let program = programs::installed("garage/bin/garage")?;
    let mut store = Store::new("http")?;
    let [rpc_port] = ports::reserve()?;
    let config = store.path("garage.toml");
    let settings = format!(
        "metadata_dir = {:?}\ndata_dir = {:?}\ndb_engine = 'sqlite'\nreplication_factor = 1\n\
         rpc_bind_addr = '127.0.0.1:{rpc_port}'\nrpc_public_addr = '127.0.0.1:{rpc_port}'\n\
         rpc_secret = '{SECRET}'\n\
         [s3_api]\ns3_region = '{REGION}'\napi_bind_addr = '127.0.0.1:{}'\n",
        text(&store.path("metadata")),
        text(&store.path("data")),
        store.port
    );
    fs::write(&config, settings)?;
    let garage = |words: &str| {
        let mut command = Command::new(&program);
        command.arg("--config").arg(&config).args(words.split(' '));
        command
    };
    store.start(&mut garage("server"))?;
    eventually_blocking("Garage answers", TIMEOUT, || run(garage("status"), None)?.success())?;
    let node = run(garage("node id --quiet"), None)?.success()?;
    let (node, _) = node.split_once('@').context("no id of the node")?;
    for words in [
        &format!("layout assign --zone one --capacity 1G {node}"),
        "layout apply --version 1",
        &format!("key import --yes {KEY_ID} {SECRET}"),
        "bucket create bucket",
        &format!("bucket allow --read --write --key {KEY_ID} bucket"),
    ] {
        run(garage(words), None)?.success()?;
    }
    back_up_and_restore(&store, Uploads::Listed).await
}

#[tokio::test(flavor = "multi_thread")]
async fn minio_keeps_backups_with_object_lock_and_host_names() -> Result<()> {
    let mut command = Command::new(programs::installed("minio/bin/minio")?);
    let mut store = Store::new("https")?;
    command.args(["server", &format!("--address=127.0.0.1:{}", store.port), "--certs-dir"]);
    command.arg(store.directory.path()).arg(store.path("data")).envs([
        ("MINIO_ROOT_USER", KEY_ID),
        ("MINIO_ROOT_PASSWORD", SECRET),
        ("MINIO_REGION", REGION),
        ("MINIO_DOMAIN", proxy::DOMAIN),
        ("MINIO_BROWSER", "off"),
        ("MINIO_UPDATE", "off"),
    ]);
    store.start(&mut command)?;
    eventually_blocking("MinIO has a bucket", TIMEOUT, || store.admin(&["create", "locked"]))?;
    store.variables = proxy::start(store.port)?;
    store.address_flags = vec![
        format!("--backup-s3-endpoint=https://{}:{}", proxy::DOMAIN, store.port),
        "--backup-s3-host-style".to_owned(),
    ];
    // MinIO lists only the uploads of an exact key, and removes old ones by itself.
    back_up_and_restore(&store, Uploads::NotListed).await
}

/// rclone responds to range requests with status 200.
#[tokio::test(flavor = "multi_thread")]
async fn rclone_keeps_backups() -> Result<()> {
    let mut command = Command::new(programs::installed("rclone/bin/rclone")?);
    let mut store = Store::new("http")?;
    command.args(["serve", "s3", &format!("--addr=127.0.0.1:{}", store.port)]);
    command.arg(format!("--auth-key={KEY_ID},{SECRET}")).arg(store.path("data"));
    store.start(&mut command)?;
    store.admin(&["create"])?;
    back_up_and_restore(&store, Uploads::Listed).await
}
