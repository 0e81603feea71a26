//! Describes the machine, and makes sure that nothing else uses it.

use std::{fs, time::Duration};

use anyhow::{Context, Result, ensure};
use kontiki_testkit::eventually;
use tokio::time::sleep;

use crate::store::host::processor;

/// The cores that other programs may keep busy.
const BUSY_MAX: f64 = 0.2;
const SAMPLE: Duration = Duration::from_secs(2);
/// The kernel may still be writing or freeing what the previous command has left.
const WAIT_MAX: Duration = Duration::from_mins(1);

pub(super) fn machine() -> Result<String> {
    Ok(format!("{} cores of {}", std::thread::available_parallelism()?, processor()))
}

pub(super) async fn wait() -> Result<()> {
    eventually("the machine is quiet", WAIT_MAX, async || {
        let before = busy_seconds(&fs::read_to_string("/proc/stat")?)?;
        sleep(SAMPLE).await;
        let after = busy_seconds(&fs::read_to_string("/proc/stat")?)?;
        let busy = (after - before) / SAMPLE.as_secs_f64();
        ensure!(busy <= BUSY_MAX, "other programs use {busy:.1} cores; stop them");
        Ok(())
    })
    .await?;
    Ok(())
}

/// Returns the time that all cores have spent on programs and in the kernel.
fn busy_seconds(stat: &str) -> Result<f64> {
    let ticks = stat.lines().next().context("/proc/stat is empty")?.split_whitespace().skip(1);
    Ok(ticks.take(3).map(str::parse::<f64>).sum::<Result<f64, _>>()? / 100.0)
}
