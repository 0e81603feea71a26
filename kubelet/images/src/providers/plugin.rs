//! Runs a credential provider: a request on its standard input, a response on its output.

use std::{collections::BTreeMap, io, process::Stdio, time::Duration};

use kontiki_json::{Value, json};
use serde::Deserialize;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWriteExt},
    process::Command,
    time::timeout,
};

use super::{
    config::{Lifetime, ProviderConfig},
    error::Error,
};
use crate::policy;

/// How long a provider may run, as in Kubernetes.
const RUN_MAX: Duration = Duration::from_secs(60);
/// How much is read of each of its outputs.
const OUTPUT_MAX: u64 = 1 << 20;
const RESPONSE: &str = "CredentialProviderResponse";

/// The service account for which a provider is asked.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Account {
    pub(super) uid: String,
    pub(super) annotations: BTreeMap<String, String>,
    pub(super) token: String,
}

/// What a response is valid for.
#[derive(Clone, Copy, Deserialize)]
pub(super) enum CacheKeyType {
    Image,
    Registry,
    Global,
}

impl CacheKeyType {
    pub(super) fn key(self, image: &str) -> &str {
        match self {
            CacheKeyType::Image => image,
            CacheKeyType::Registry => policy::registry(image),
            CacheKeyType::Global => "",
        }
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Response {
    api_version: String,
    kind: String,
    pub(super) cache_key_type: CacheKeyType,
    pub(super) cache_duration: Option<Lifetime>,
    /// User names and passwords by server.
    #[serde(default)]
    pub(super) auth: Value,
}

impl Response {
    pub(super) fn has_password(&self, password: &str) -> bool {
        self.auth.as_object().into_iter().flatten().any(|(_, one)| one["password"] == password)
    }
}

/// Asks a provider. Errors never contain its standard output, which has passwords.
pub(super) async fn run(
    config: &ProviderConfig,
    image: &str,
    account: Option<&Account>,
) -> Result<Response, Error> {
    let version = &config.api_version;
    let mut request =
        json!({ "apiVersion": version, "kind": "CredentialProviderRequest", "image": image });
    if let Some(account) = account {
        request["serviceAccountToken"] = json!(account.token);
        request["serviceAccountAnnotations"] = json!(account.annotations);
    }
    let output = timeout(RUN_MAX, exchange(config, &format!("{request}\n"))).await;
    let output = output.map_err(|_| Error::Timeout { limit: RUN_MAX })?;
    let response = serde_json::from_slice::<Response>(&output?).ok();
    response
        .filter(|response| response.kind == RESPONSE && response.api_version == *version)
        .ok_or_else(|| Error::InvalidResponse { version: version.to_owned() })
}

async fn exchange(config: &ProviderConfig, request: &str) -> io::Result<Vec<u8>> {
    let mut child = Command::new(&config.program)
        .args(&config.args)
        .envs(config.env.iter().map(|variable| (&variable.name, &variable.value)))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    if let Some(mut input) = child.stdin.take() {
        // A provider need not read its request.
        let _ = input.write_all(request.as_bytes()).await;
    }
    let (output, errors) = tokio::try_join!(read(child.stdout.take()), read(child.stderr.take()))?;
    let status = child.wait().await?;
    if !status.success() {
        let errors = String::from_utf8_lossy(&errors);
        return Err(io::Error::other(format!("{status}: {:.1000}", errors.trim())));
    }
    Ok(output)
}

async fn read(pipe: Option<impl AsyncRead + Unpin>) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    pipe.expect("it is piped").take(OUTPUT_MAX).read_to_end(&mut bytes).await?;
    Ok(bytes)
}
