//! The store's load generator measures every row with three members.

use std::{path::Path, process::Command};

use anyhow::{Context, Result};
use kontiki_tests::command::{kontiki_binary, run};

/// A figure of a result.
fn figure(line: &kontiki_json::Value, name: &str) -> f64 {
    line[name].as_f64().unwrap_or_default()
}

#[test]
fn store_bench_measures_all_rows() -> Result<()> {
    let kontiki = kontiki_binary()?;
    let binaries = kontiki.parent().context("a binary lies in a folder")?;
    let directory = tempfile::tempdir_in(binaries)?;
    let rows = ["get-lin", "range", "watch-3", "txn", "lease", "mixed", "put-256b-64"];
    let mut command = Command::new(kontiki_testkit::programs::built("kontiki-bench")?);
    command.args(["store", "compare", "--turns=1", "--seconds=0.2", "--kontiki"]);
    command.arg(&kontiki).arg("--dir").arg(directory.path()).args(rows);
    let finished = run(command, None)?;
    let turns: Vec<kontiki_json::Value> =
        finished.stderr.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
    let table = finished.success()?;
    for row in rows {
        let turn = turns.iter().find(|t| t["row"].as_str().is_some_and(|r| r.starts_with(row)));
        let turn = turn.with_context(|| format!("no turn of {row}"))?;
        assert!(figure(turn, "per_s") > 0.0 && turn["errors"] == 0, "{turn}");
        // CPU time has a resolution of 10 ms, and reads need no fsync: both may be 0.
        assert!(figure(turn, "p99_ms") > 0.0, "{turn}");
        assert!(table.contains(&format!("| {row}")), "{table}");
    }
    let put = turns.iter().find(|turn| turn["row"] == "put-256b-64").context("puts")?;
    // Each of the three members syncs once for a batch, so there are fewer than three for a put.
    let fsyncs = figure(put, "fsyncs_per_op");
    assert!(fsyncs > 0.0 && fsyncs < 3.0, "{put}");
    assert_eq!(left_behind(directory.path())?, 0, "members' folders go with them");
    Ok(())
}

fn left_behind(directory: &Path) -> Result<usize> {
    Ok(std::fs::read_dir(directory)?.count())
}
