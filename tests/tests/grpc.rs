//! `kontiki.v1` with the Python client of `python/grpc_flows.py`, and with the load generator.

use std::{fs, path::Path, process::Command};

use anyhow::{Context, Result, ensure};
use http::Method;
use kontiki_json::Value;
use kontiki_testkit::programs;
use kontiki_tests::{
    command::{run, run_kontiki},
    server::Server,
};

const AUDIT_POLICY: &str = "apiVersion: audit.k8s.io/v1\nkind: Policy\nrules:\n\
    - {level: Metadata, users: [ann]}\n- {level: Request, nonResourceURLs: ['/kontiki/*']}\n";

#[tokio::test(flavor = "multi_thread")]
async fn generated_python_client_works() -> Result<()> {
    let python = programs::python()?;
    let directory = tempfile::tempdir()?;
    let path = |name: &str| directory.path().join(name).display().to_string();
    fs::write(path("tokens"), "ann-token,ann,1\n")?;
    fs::write(path("policy"), AUDIT_POLICY)?;
    let mut one = Server::new("one")?
        .with(&["--token-auth-file", &path("tokens"), "--backup-dir", &path("scheduled")])
        .with(&["--audit-policy-file", &path("policy"), "--audit-log-path", &path("audit")]);
    one.start_ready().await?;
    let joining = ["--join", &one.address(), "--token", &one.token("server").await?];
    let mut two = Server::new("two")?.with(&joining);
    two.start_ready().await?;

    let mut command = Command::new(python);
    command
        .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("python/grpc_flows.py"))
        .arg(one.data_dir().join("pki"))
        .args([path("audit"), path("saved"), one.address(), one.pid()?.to_string(), two.address()]);
    // The script has its own limit, longer than that of one command.
    let output = command.output()?;
    ensure!(output.stdout == b"all is well\n", "{}", String::from_utf8_lossy(&output.stderr));
    ensure!(one.ended().await?.success() && !one.log().contains("not everything"), "{}", one.log());

    let audit = fs::read_to_string(path("audit"))?;
    ensure!(audit.contains("/kontiki/v1/backups"), "{audit}");
    // The passphrase, and its Base64.
    for secret in ["correct horse", "Y29ycmVjdCBob3JzZQ"] {
        ensure!(!audit.contains(secret) && !one.log().contains(secret));
    }
    fs::write(path("passphrase"), "correct horse\n")?;
    let restore = ["snapshot", "restore", &path("saved"), "--data-dir", &path("restored")];
    let options = ["--node-name", "one", "--passphrase-file", &path("passphrase")];
    run_kontiki(&[&restore[..], &options].concat())?.success()?;
    assert_eq!(
        fs::read(path("restored/pki/ca.key"))?,
        fs::read(one.data_dir().join("pki/ca.key"))?
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn bench_measures_both_protocols() -> Result<()> {
    let mut server = Server::new("one")?;
    server.start_ready().await?;
    let mut command = Command::new(programs::built("kontiki-bench")?);
    command
        .args(["api", "--grpc", "--clients=2", "--pods=10", "--creates=4", "--gets=4", "--lists=2"])
        .args(["--watchers=2", "--watched-writes=4", "--server", &server.address()])
        .arg(format!("--pid=api={}", server.pid()?))
        .env("KUBECONFIG", server.kubeconfig());
    let report: Value = serde_json::from_str(&run(command, None)?.success()?)?;
    for protocol in ["http", "grpc"] {
        for part in ["apply", "get", "list", "watch_event"] {
            let figure = |unit: &str| report[format!("{protocol}_{part}{unit}")].as_f64();
            ensure!(
                figure("s_per_s") > Some(0.0) && figure("_cpu_us_per_op").is_some(),
                "{report}"
            );
        }
    }
    // Calls are counted as the requests that they stand for.
    let metrics = server.client()?.call(Method::GET, "/metrics", None).await?.body;
    let metrics = String::from_utf8_lossy(&metrics);
    let is_gets = |line: &&str| {
        line.starts_with("apiserver_request_total{")
            && ["resource=\"pods\"", "verb=\"GET\"", "code=\"200\""]
                .iter()
                .all(|l| line.contains(l))
    };
    let gets = metrics.lines().find(is_gets).context("no gets of pods")?;
    ensure!(gets.ends_with(" 8"), "{gets}");
    Ok(())
}
