//! Exec credential plugins (client.authentication.k8s.io).

use std::{
    io::{ErrorKind, IsTerminal},
    process::{Command, Stdio},
};

use anyhow::{Context, Result, bail, ensure};
use kontiki_base::tls::Identity;
use kontiki_json::{Value, json};
use serde::Deserialize;

use super::file::Exec;

const VERSIONS: [&str; 2] =
    ["client.authentication.k8s.io/v1", "client.authentication.k8s.io/v1beta1"];

/// Credentials of a plugin.
#[derive(Default)]
pub(super) struct Credentials {
    pub(super) token: Option<String>,
    pub(super) identity: Option<Identity>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ExecCredential {
    #[serde(default)]
    api_version: String,
    #[serde(default)]
    status: Option<Status>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Status {
    token: Option<String>,
    client_certificate_data: Option<String>,
    client_key_data: Option<String>,
}

/// Runs the plugin, which may be interactive.
pub(super) fn run(exec: &Exec, cluster: Value) -> Result<Credentials> {
    let program = exec.command.display();
    let version = exec.api_version.as_str();
    ensure!(
        VERSIONS.contains(&version),
        "exec: apiVersion {version:?} is not supported, only {}; use kubectl",
        VERSIONS.join(" and ")
    );
    let terminal = std::io::stdin().is_terminal();
    let interactive = match exec.interactive_mode.as_deref() {
        Some("Never") => false,
        Some("Always") if !terminal => bail!("{program} needs a terminal to ask for credentials"),
        Some("Always" | "IfAvailable") => terminal,
        None if version == VERSIONS[1] => terminal,
        other => bail!(
            "exec: interactiveMode {:?}: it has to be Never, IfAvailable or Always",
            other.unwrap_or_default()
        ),
    };
    let mut info = json!({
        "apiVersion": version, "kind": "ExecCredential", "spec": { "interactive": interactive },
    });
    if exec.provide_cluster_info {
        info["spec"]["cluster"] = cluster;
    }
    let output = Command::new(&exec.command)
        .args(&exec.args)
        .envs(exec.env.iter().map(|variable| (&variable.name, &variable.value)))
        .env("KUBERNETES_EXEC_INFO", info.to_string())
        .stdin(if interactive { Stdio::inherit() } else { Stdio::null() })
        .stderr(Stdio::inherit())
        .output();
    let output = match output {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            let hint = exec.install_hint.as_deref().unwrap_or("install it, or use another user");
            bail!(
                "there is no program {program}, which the kubeconfig asks for credentials: {hint}"
            )
        }
        other => other.with_context(|| format!("cannot run {program} for credentials"))?,
    };
    ensure!(output.status.success(), "{program}, asked for credentials, failed: {}", output.status);
    read(&output.stdout, version).with_context(|| format!("the credentials of {program}"))
}

fn read(answer: &[u8], version: &str) -> Result<Credentials> {
    let answer: ExecCredential =
        serde_json::from_slice(answer).context("they are no ExecCredential")?;
    ensure!(
        answer.api_version == version,
        "they are of version {:?}, not {version:?}",
        answer.api_version
    );
    let status = answer.status.context("they have no status")?;
    let identity = match (status.client_certificate_data, status.client_key_data) {
        (Some(chain_pem), Some(key_pem)) => Some(Identity { chain_pem, key_pem }),
        (None, None) => None,
        _ => bail!("a certificate and its key go together"),
    };
    let token = status.token.filter(|token| !token.is_empty());
    ensure!(token.is_some() || identity.is_some(), "there is neither a token nor a certificate");
    Ok(Credentials { token, identity })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::file::Variable;

    fn script(text: &str, mode: &str) -> Exec {
        Exec {
            api_version: VERSIONS[0].to_owned(),
            command: "sh".into(),
            args: vec!["-c".to_owned(), text.to_owned()],
            env: vec![Variable { name: "WHO".to_owned(), value: "me".to_owned() }],
            interactive_mode: Some(mode.to_owned()),
            ..Exec::default()
        }
    }

    #[test]
    fn token_of_a_plugin_is_used() {
        let text = r#"echo "$KUBERNETES_EXEC_INFO" | grep -q '"kind":"ExecCredential"' &&
            printf '{"apiVersion":"client.authentication.k8s.io/v1","status":{"token":"%s"}}' $WHO"#;
        let credentials = run(&script(text, "Never"), Value::Null).unwrap();
        assert_eq!(credentials.token.as_deref(), Some("me"));
        assert!(credentials.identity.is_none());
    }

    #[test]
    fn errors_of_plugins_are_reported() {
        let missing = Exec { command: "no-such-plugin".into(), ..script("", "Never") };
        let old = Exec {
            api_version: "client.authentication.k8s.io/v1alpha1".into(),
            ..script("", "Never")
        };
        for (exec, expected) in [
            (missing, "there is no program no-such-plugin"),
            (old, "use kubectl"),
            (script("exit 3", "Never"), "failed: exit status: 3"),
            (script("echo hello", "Never"), "they are no ExecCredential"),
            (script("", "Sometimes"), "interactiveMode \"Sometimes\""),
        ] {
            let error = format!("{:#}", run(&exec, Value::Null).err().expect(expected));
            assert!(error.contains(expected), "{error}");
        }
    }
}
