//! Scheduled backups, to a directory and to an S3 server.

mod coverage;
mod directory;
mod doctor;
mod encryption;
mod histories;
mod local;
mod node;
mod recovery;
mod releases;
mod s3;
mod set_back;
mod site;
mod volumes;

use std::{
    fs,
    path::Path,
    process::{Child, Command, Stdio},
};

use anyhow::{Context, Result, ensure};
use base64::{Engine, engine::general_purpose::STANDARD};
use http::Method;
use kontiki_json::json;
use kontiki_tests::{eventually, server::Server};

const LAST_SUCCESS: &str = "kontiki_backup_last_success_timestamp_seconds";
const FAILURES: &str = "kontiki_backup_failures_total";

/// The flags with which only `--backup-retention` keeps backups, also across a full hour.
const NO_TIERS: [&str; 4] = [
    "--backup-keep-hourly=0",
    "--backup-keep-daily=0",
    "--backup-keep-weekly=0",
    "--backup-keep-monthly=0",
];

/// A helper process that prints one line when it is ready. It is killed when this is dropped.
struct Helper(Child);

impl Helper {
    fn start(command: &mut Command) -> Result<(Helper, String)> {
        use std::io::{BufRead, BufReader};
        let mut helper = Helper(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?);
        let output = BufReader::new(helper.0.stdout.take().context("no output")?);
        let line = output.lines().next().with_context(|| format!("{command:?} has failed"))??;
        Ok((helper, line))
    }
}

impl Drop for Helper {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn text(path: &Path) -> String {
    path.display().to_string()
}

async fn metric(server: &Server, name: &str) -> Result<f64> {
    let body = server.client()?.call(Method::GET, "/metrics", None).await?.body;
    let body = String::from_utf8_lossy(&body);
    let value = body.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    Ok(value.with_context(|| format!("no metric {name}"))?.parse()?)
}

/// Waits until a metric is above a value.
async fn rises(server: &Server, name: &str, above: f64) -> Result<f64> {
    let look = || async {
        let value = metric(server, name).await?;
        ensure!(value > above, "it is {value}\n{}", server.log());
        Ok(value)
    };
    eventually(name, look).await
}

/// Waits until a condition holds; the server's log explains why it does not.
async fn until(server: &Server, what: &str, holds: impl Fn() -> Result<bool>) -> Result<()> {
    let look = || async {
        ensure!(holds()?, "{}", server.log());
        Ok(())
    };
    eventually(what, look).await
}

/// Returns the names in a directory, in order.
fn files(directory: &Path) -> Result<Vec<String>> {
    let names = fs::read_dir(directory)?.map(|entry| Ok(entry?.file_name().display().to_string()));
    let mut names = names.collect::<Result<Vec<_>>>()?;
    names.sort();
    Ok(names)
}

/// Creates a ConfigMap with a value that cannot be compressed.
async fn create(server: &Server, name: &str, bytes: usize) -> Result<()> {
    let mut value = vec![0; bytes / 4 * 3];
    // Repeat a random pattern that is longer than the compression window. That is just as
    // incompressible, and faster to generate.
    let pattern: Vec<u8> = (0..70_001).map(|_| rand::random()).collect();
    value.chunks_mut(pattern.len()).for_each(|part| part.copy_from_slice(&pattern[..part.len()]));
    let (metadata, value) = (json!({"name": name}), STANDARD.encode(value));
    let object = format!(r#"{{"metadata":{metadata},"data":{{"key":"{value}"}}}}"#);
    let body = Some(("application/json", object.into_bytes()));
    server.client()?.call(Method::POST, "/api/v1/namespaces/default/configmaps", body).await?;
    Ok(())
}

/// The warnings and errors about backups in a server's log.
fn problems(server: &Server) -> Vec<String> {
    let is_problem = |line: &&str| {
        line.contains("backup") && (line.contains(" ERROR ") || line.contains(" WARN "))
    };
    server.log().lines().filter(is_problem).map(str::to_owned).collect()
}
