//! Text from the cluster does not control the terminal of whoever runs a command.

use anyhow::{Result, ensure};
use kontiki_json::{Value, json};
use kontiki_tests::server::Server;

const RED: &str = "a\x1b[31mb\u{9b}2J\nforged";

#[tokio::test(flavor = "multi_thread")]
async fn commands_escape_control_characters_except_in_raw_data() -> Result<()> {
    let mut server = Server::new("one")?;
    server.start_ready().await?;
    let run = |line: &str| server.kontiki(&Vec::from_iter(line.split(' ')));
    let objects = [
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c"}, "data": {"a": RED}}),
        json!({
            "apiVersion": "v1", "kind": "Event", "metadata": {"name": "e"}, "message": RED,
            "involvedObject": {"kind": "ConfigMap", "namespace": "default", "name": "c"},
        }),
    ];
    for object in objects {
        server.kontiki_with_input(&["apply", "-f", "-"], Some(&object.to_string()))?.success()?;
    }
    for line in ["get events", "describe configmap c"] {
        let text = run(line)?.success()?;
        ensure!(text.contains(r"a\u001b[31mb\u009b2J") && !text.contains("\nforged"), "{text}");
    }
    let error = run("get configmap a\x1bb")?.failure()?;
    ensure!(!error.contains('\x1b'), "{error}");

    let json = run("get configmap c -o json")?.success()?;
    ensure!(!json.contains('\u{9b}'), "{json}");
    ensure!(serde_json::from_str::<Value>(&json)?["data"]["a"] == RED, "{json}");
    let raw = run("get --raw /api/v1/namespaces/default/configmaps/c")?.success()?;
    ensure!(raw.contains('\u{9b}'), "{raw}");
    let flags = run("get --raw /flagz")?.success()?;
    ensure!(flags.contains("data-dir="), "{flags}");
    Ok(())
}
