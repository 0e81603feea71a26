//! Takes the README's picture: the web UI of the demonstration's cluster.

use std::{path::Path, process::Command};

use anyhow::{Context, ensure};

use super::boot::until;
use crate::cluster::Cluster;

const PAGE: &str = "http://127.0.0.1:8001/ui/";

/// Writes a PNG of the overview. It needs kubectl and Chromium.
pub fn take_picture(cluster: &Cluster, file: &Path) -> anyhow::Result<()> {
    let (lan, file) = (cluster.lab().lan(), std::path::absolute(file)?);
    let mut proxy = Command::new("kubectl");
    proxy.arg("proxy").env("KUBECONFIG", cluster.kubeconfig("outside.kubeconfig"));
    // It ends with the lab.
    lan.spawn("proxy", &mut proxy).context("the picture needs kubectl on the path")?;
    cluster.run(async |cluster| {
        let listens = || async { tokio::net::TcpStream::connect("127.0.0.1:8001").await.is_ok() };
        until("kubectl proxy listens", cluster, listens).await
    })?;
    let mut browser = Command::new("chromium");
    browser
        .args(["--headless", "--no-sandbox", "--no-proxy-server", "--hide-scrollbars"])
        // The page never stops loading, because it watches.
        .args(["--window-size=1200,620", "--timeout=15000", "--virtual-time-budget=15000"])
        .arg(format!("--user-data-dir={}", lan.disk().join("browser").display()))
        .arg(format!("--screenshot={}", file.display()))
        .arg(PAGE);
    let output = lan.output(&mut browser).context("the picture needs chromium on the path")?;
    ensure!(output.status.success(), "chromium: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}
