//! Finds the highest rate of changes that a cluster sustains, offers three times as many, and then
//! half as many.

use std::time::Duration;

use anyhow::{Result, ensure};
use kontiki_lab::{Signal, cluster::Cluster};
use kontiki_testkit::eventually;
use tokio::time::sleep;

use super::{
    STEP_MAX,
    changes::{Changes, Period},
    say,
};
use crate::report::Report;

/// The time in which a new rate fills the queues.
const SETTLING: Duration = Duration::from_secs(20);
/// The time over which a rate is measured. Pods finish in waves of several seconds.
const MEASURED: Duration = Duration::from_secs(40);
const STEP_FACTOR: f64 = 1.4;
/// The search ends when no step has completed this share of the current rate.
const SATURATED: f64 = 0.6;
/// The time after the overload from which latencies have to be normal.
const RECOVERY: Duration = Duration::from_secs(30);
const RUNNING: Duration = Duration::from_millis(700);

/// Returns the highest sustained rate, starting at `first`.
pub(super) async fn find_rate(changes: &Changes, first: f64, report: &mut Report) -> Result<f64> {
    let mut sustained = 0.0_f64;
    let mut rate = first;
    // A cluster with a backlog batches more, so it may complete more after the first rate that it
    // has missed. The search goes on until far more is offered than was ever completed.
    loop {
        let period = offer(changes, rate, SETTLING, MEASURED).await;
        let completed = period.completed() as f64 / MEASURED.as_secs_f64();
        say(&format!("{completed:.1} of {rate:.1} changes a second are completed"));
        sustained = sustained.max(completed.min(rate));
        if sustained < SATURATED * rate {
            break;
        }
        rate *= STEP_FACTOR;
    }
    ensure!(rate > first, "{first} changes a second are too many; lower --rate");
    report.add("sustained", sustained, "/s");
    eventually("all changes are done", STEP_MAX, async || changes.unfinished() == 0).await?;
    offer(changes, sustained / 2.0, SETTLING / 2, MEASURED).await.report("_before", report);
    Ok(sustained)
}

pub(super) async fn exceed(
    changes: &Changes,
    sustained: f64,
    duration: Duration,
    report: &mut Report,
) {
    say("overloading");
    changes.take_period();
    let afterwards = async {
        sleep(duration).await;
        let period = changes.take_period();
        let completed = period.completed() as f64 / duration.as_secs_f64();
        report.add("completed_of_sustained", 100.0 * completed / sustained, "%");
        report.add_count("backlog", changes.unfinished());
        period.report("_during", report);
        say("recovering");
        offer(changes, sustained / 2.0, RECOVERY, MEASURED).await.report("_after", report);
    };
    tokio::join!(changes.make(3.0 * sustained, duration), afterwards);
}

/// Makes changes, and returns what has finished during `measured`, which follows `skipped`.
async fn offer(changes: &Changes, rate: f64, skipped: Duration, measured: Duration) -> Period {
    let measuring = async {
        sleep(skipped).await;
        changes.take_period();
        sleep(measured).await;
        changes.take_period()
    };
    tokio::join!(changes.make(rate, skipped + measured), measuring).1
}

/// Stops all servers for two thirds of the time, until the future is dropped.
pub(super) async fn stop_and_go(cluster: &Cluster) -> ! {
    let signal = |signal| {
        let daemons = cluster.servers().iter().filter_map(|server| cluster.daemon(server));
        daemons.for_each(|daemon| daemon.signal(signal));
    };
    loop {
        sleep(RUNNING).await;
        signal(Signal::Stop);
        let _continues = kontiki_base::tasks::OnDrop(|| signal(Signal::Continue));
        sleep(2 * RUNNING).await;
    }
}
