//! Controllers at work while servers fail. Kubelets are simulated: they only report.

use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use kontiki_json::Value;
use kontiki_testkit::programs;
use kontiki_tests::{cluster::Cluster, command::signal, eventually};

const PODS: u64 = 500;

/// How many pods of the only Job have succeeded, according to a server.
async fn succeeded(cluster: &Cluster, witness: usize) -> Result<u64> {
    let jobs = cluster.servers[witness].get("/apis/batch/v1/jobs").await?;
    let job = &jobs["items"][0];
    ensure!(!job.is_null(), "there is no Job");
    Ok(job["status"]["succeeded"].as_u64().unwrap_or_default())
}

#[tokio::test(flavor = "multi_thread")]
async fn job_counts_each_of_500_pods_once_through_three_leader_changes() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    let generator = programs::built("kontiki-bench")?;
    let mut command = tokio::process::Command::new(generator);
    command
        .args(["workloads", "--kinds=job", "--parallelism=25", "--nodes=5"])
        .arg(format!("--pods={PODS}"))
        .arg("--kubeconfig")
        .arg(cluster.servers[0].kubeconfig())
        .args(cluster.addresses().iter().map(|address| format!("--server={address}")))
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true);
    let generator = command.spawn().context("cannot start kontiki-bench")?;
    let kubelets = generator.id().context("kontiki-bench has ended")?;
    for counted in [PODS / 10, PODS * 3 / 10, PODS / 2] {
        let leader = cluster.leader(0).await?;
        let witness = (leader + 1) % 3;
        eventually("the next pods to be counted", || async {
            let now = succeeded(&cluster, witness).await?;
            ensure!(now >= counted, "{now} of {PODS}");
            Ok(())
        })
        .await?;
        cluster.servers[leader].kill()?;
        // Otherwise the Job could be finished and deleted before the server has started again.
        signal(kubelets, "STOP")?;
        eventually("another leader", || async {
            ensure!(cluster.leader(witness).await? != leader, "{leader} is dead");
            Ok(())
        })
        .await?;
        cluster.servers[leader].start_ready().await?;
        signal(kubelets, "CONT")?;
    }
    let finished = generator.wait_with_output().await?;
    let problem = String::from_utf8_lossy(&finished.stderr);
    ensure!(finished.status.success(), "{problem}");
    let report: Value = serde_json::from_slice(&finished.stdout)?;
    // A pod that was counted twice would be missing here, and one that was lost would be replaced.
    ensure!(report["job_pods"] == PODS, "{report}");
    Ok(())
}
