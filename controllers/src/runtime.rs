//! Runs the controllers: informers, queues, workers, execution of plans, metrics.

mod copy_metrics;
pub(crate) mod custom_informers;
mod deadlines;
pub(crate) mod execute;
pub(crate) mod findings;
pub(crate) mod history;
pub(crate) mod informers;
pub(crate) mod metrics;
mod postponed;
mod query;
pub(crate) mod queue;
pub(crate) mod verdicts;
pub(crate) mod volume_counts;
mod volume_metrics;
pub(crate) mod worker;
