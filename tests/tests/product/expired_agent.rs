//! An agent whose certificate has expired comes back only with a token.

use std::{fs, process::Command, time::Duration};

use anyhow::{Context, Result, ensure};
use http::Method;
use kontiki_base::pki::{Authority, CertificateRequest};
use kontiki_json::Value;
use kontiki_tests::{command, eventually, server::Server};

/// The command of an agent that needs no privileges. It keeps its data beside the server's.
fn agent(server: &Server) -> Result<Command> {
    let mut command = command::kontiki(&["hollow-agents", "--count=1", "--node-name=w"])?;
    command.args(["--eviction-hard=", "--base-address=127.0.0.0", "--join", &server.address()]);
    command.arg("--data-dir").arg(server.data_dir().with_file_name("agents"));
    Ok(command)
}

/// Runs the agent with the token until it has joined.
async fn join(server: &Server) -> Result<()> {
    let log = tempfile::NamedTempFile::new()?;
    let mut command = tokio::process::Command::from(agent(server)?);
    command.args(["--token", &server.token("agent").await?]);
    let mut process = command.stderr(log.reopen()?).kill_on_drop(true).spawn()?;
    eventually("the agent joins", || async {
        let text = fs::read_to_string(log.path())?;
        ensure!(text.contains("joined the cluster"), "{text}");
        Ok(())
    })
    .await?;
    Ok(process.kill().await?)
}

/// Gives the agent a certificate that it cannot renew, because it is not that of a node.
fn expire_after(server: &Server, lifetime: Duration) -> Result<()> {
    let authority = Authority {
        certificate_pem: fs::read_to_string(server.data_dir().join("pki/ca.crt"))?,
        key_pem: fs::read_to_string(server.data_dir().join("pki/ca.key"))?,
    };
    let request = CertificateRequest { lifetime, ..CertificateRequest::client("jane", None) };
    let identity = authority.issue(&request)?;
    let pki = server.data_dir().with_file_name("agents").join("w-00001/pki");
    fs::write(pki.join("kubelet-client.crt"), identity.chain_pem)?;
    Ok(fs::write(pki.join("kubelet-client.key"), identity.key_pem)?)
}

#[tokio::test(flavor = "multi_thread")]
async fn token_replaces_a_certificate_that_expires_before_or_after_the_start() -> Result<()> {
    let mut server = Server::new("one")?;
    server.start_ready().await?;
    join(&server).await?;

    expire_after(&server, Duration::ZERO)?;
    let refusal = command::run(agent(&server)?, None)?.failure()?;
    assert!(refusal.contains("`kontiki token create`"), "{refusal}");
    join(&server).await?;

    expire_after(&server, Duration::from_secs(2))?;
    join(&server).await
}

/// An agent that dies just after it has created its Node must be able to join again at once.
#[tokio::test(flavor = "multi_thread")]
async fn node_is_created_with_the_mark_of_its_machine() -> Result<()> {
    let mut server = Server::new("one")?;
    server.start_ready().await?;
    let before = server.get("/api/v1/nodes").await?;
    let revision = before["metadata"]["resourceVersion"].as_str().context("no revision")?;
    let mut command = tokio::process::Command::from(agent(&server)?);
    command.args(["--token", &server.token("agent").await?]);
    let mut process = command.kill_on_drop(true).spawn()?;
    eventually("the Node exists", || server.get("/api/v1/nodes/w-00001")).await?;
    process.kill().await?;

    let path = format!("/api/v1/nodes?watch=true&resourceVersion={revision}&timeoutSeconds=1");
    let events = server.client()?.call(Method::GET, &path, None).await?.body;
    let first = Value::parse(events.split(|byte| *byte == b'\n').next().unwrap_or_default())?;
    let mark = &first["object"]["metadata"]["annotations"]["kontiki.dev/name-holder"];
    assert!(first["type"] == "ADDED" && !mark.is_null(), "{first}");
    Ok(())
}
