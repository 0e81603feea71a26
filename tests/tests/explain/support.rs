//! `kontiki support`: what the archive has, and that no secret is in it.

use std::{fs, path::Path, process::Command};

use anyhow::Result;
use base64::{Engine, engine::general_purpose::STANDARD};
use kontiki_tests::{command, server::mode};

use super::fixture::{EDITOR, Fixture, has, workload};

/// All values with this in them are secrets.
const PLANTED: &str = "planted";

const OBJECTS: &str = "
{apiVersion: v1, kind: Secret, metadata: {name: database, namespace: shop}, stringData: {a: planted-data}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: settings, namespace: shop}, data: {a: planted-setting}}
---
{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: remote}, provisioner: example.com/csi,
 parameters: {login: planted-parameter}, mountOptions: [pass=planted-option]}
---
{apiVersion: v1, kind: Event, metadata: {name: e, namespace: shop}, involvedObject: {namespace: shop},
 reason: Unhealthy, message: 'Liveness probe failed: planted-output'}
";
const INIT: &str = "initContainers: [{name: i, image: i, command: [planted-command], args: [planted-argument], \
                    env: [{name: DATABASE_URL, value: planted-variable}]}]";

/// The names and contents of all files of an archive.
fn contents(archive: &Path) -> Result<String> {
    let tar = |flags: &str| {
        let mut tar = Command::new("tar");
        tar.arg(flags).arg(archive);
        command::run(tar, None)?.success()
    };
    Ok(tar("-tzf")? + &tar("-xzOf")?)
}

#[tokio::test(flavor = "multi_thread")]
async fn archive_has_logs_metrics_settings_and_objects_but_no_secret() -> Result<()> {
    let mut fixture = Fixture::start(&[]).await?;
    let (token, agent_token) =
        (fixture.server.token("server").await?, fixture.server.token("agent").await?);
    fixture.server.kill()?;
    fixture.server = fixture.server.twin().with(&["--token", &token]);
    fixture.server.start_ready().await?;
    fixture.apply(&[OBJECTS, &workload("Deployment", "web", "1", "", INIT)].concat())?;
    fixture.says(&["get", "pods", "-n", "shop"], &["web-"]).await?;
    let data = fixture.server.data_dir();
    let key = fs::read_to_string(data.join("pki/ca.key"))?;
    let log = fixture.directory.path().join("own.log");
    let lines = format!(
        "first line\n{agent_token} {EDITOR}\n{key}https://u:planted-1@example.invalid password=planted-2\n"
    );
    fs::write(&log, lines)?;

    let archive = fixture.directory.path().join("support.tar.gz");
    let flags = [("data-dir", &data), ("log-file", &log), ("output", &archive)]
        .map(|(flag, path)| format!("--{flag}={}", path.display()));
    let support =
        || fixture.server.kontiki(&["support", "--since=1s", &flags[0], &flags[1], &flags[2]]);
    assert_eq!(support()?.success()?, format!("{}\n", archive.display()));
    assert_eq!(mode(&archive)?, 0o600);
    let all = contents(&archive)?;
    let wanted = [
        "/doctor.json",
        "/members.json",
        "/servers/one/controllers.json",
        "deployment-controller",
        "apiserver_request_total",
        "\"no-agent\": true",
        "\"token\": \"***\"",
        "ready: https://",
        "first line",
        "DATABASE_URL",
        "\"name\":\"database\"",
    ];
    for part in wanted {
        assert!(all.contains(part), "{part} is missing");
    }
    let secret_part = |token: &str| token.rsplit('.').next().unwrap_or_default().to_owned();
    let mut secrets =
        vec![PLANTED.to_owned(), EDITOR.to_owned(), secret_part(&token), secret_part(&agent_token)];
    secrets.extend([STANDARD.encode("planted-data"), STANDARD.encode(secret_part(&token))]);
    for name in ["ca.key", "admin.key", "service-account.key"] {
        let key = fs::read_to_string(data.join("pki").join(name))?;
        secrets.extend(key.lines().filter(|line| line.len() > 40).map(str::to_owned));
    }
    for secret in secrets {
        assert_eq!(all.lines().find(|line| line.contains(&secret)), None, "{secret}");
    }
    has(&support()?.failure()?, &["File exists"])?;

    fs::remove_file(&archive)?;
    fixture.server.signal("KILL")?;
    support()?.success()?;
    has(&contents(&archive)?, &["cluster: missing", "no server responds", "first line"])
}
