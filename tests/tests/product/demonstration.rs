//! The demonstration as a test: five hosts, a Deployment behind a Service, and faults. Its own
//! expectations have to hold.

use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use kontiki_testkit::programs;
use kontiki_tests::command::kontiki_binary;

#[test]
fn demonstration_has_no_failures() -> Result<()> {
    let product = kontiki_binary()?;
    let demonstration = programs::built("kontiki-demo")?;
    // The demo leaves out the steps with kubectl unless it is on the path.
    let mut kubectl_directory = programs::kubectl()?;
    kubectl_directory.pop();
    let path = std::env::var("PATH")?;
    let output = Command::new(&demonstration)
        .arg("--check")
        .env("KONTIKI_BIN", &product)
        .env("PATH", format!("{}:{path}", kubectl_directory.display()))
        .stdin(Stdio::null())
        .output()
        .with_context(|| format!("cannot start {}", demonstration.display()))?;
    let account = String::from_utf8_lossy(&output.stderr);
    let line = String::from_utf8_lossy(&output.stdout);
    ensure!(output.status.success(), "{}\n{account}\n{line}", output.status);
    ensure!(account.contains("ok: kubectl exec works"), "{account}");
    let figures: kontiki_json::Value = serde_json::from_str(line.trim())
        .with_context(|| format!("the last line is not JSON: {line}"))?;
    let expected = [
        ("control_nodes", 3.into()),
        ("workers", 2.into()),
        ("requests_failed_leader_kill", 0.into()),
        ("requests_failed_rollout", 0.into()),
        ("rejoin_hash_equal", true.into()),
        ("failures", kontiki_json::json!([])),
    ];
    for (name, value) in expected {
        ensure!(figures[name] == value, "{name} is {} in {line}", figures[name]);
    }
    Ok(())
}
