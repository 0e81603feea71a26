//! A metric as one `static`, which is registered when it is first used.

use std::{sync::OnceLock, time::Duration};

use prometheus::{
    GaugeVec, HistogramVec, IntCounterVec, register_gauge_vec, register_histogram_vec,
    register_int_counter_vec,
};

const ONCE: &str = "the metric is registered once";

pub type Counter = Family<IntCounterVec>;
pub type Gauge = Family<GaugeVec>;
pub type Histogram = Family<HistogramVec>;

pub struct Family<T> {
    name: &'static str,
    help: &'static str,
    labels: &'static [&'static str],
    buckets: &'static [f64],
    registered: OnceLock<T>,
}

impl<T> Family<T> {
    pub const fn new(
        name: &'static str,
        help: &'static str,
        labels: &'static [&'static str],
    ) -> Family<T> {
        let buckets = prometheus::DEFAULT_BUCKETS;
        Family { name, help, labels, buckets, registered: OnceLock::new() }
    }
}

impl Counter {
    /// Counts if `happened`. The series exists either way, so that its first increase shows in rates.
    pub fn count_if(&self, happened: bool, labels: &[&str]) {
        let register = || register_int_counter_vec!(self.name, self.help, self.labels).expect(ONCE);
        self.registered.get_or_init(register).with_label_values(labels).inc_by(happened.into());
    }

    pub fn count(&self, labels: &[&str]) {
        self.count_if(true, labels);
    }
}

impl Gauge {
    pub fn with_labels(&self, labels: &[&str]) -> prometheus::Gauge {
        let register = || register_gauge_vec!(self.name, self.help, self.labels).expect(ONCE);
        self.registered.get_or_init(register).with_label_values(labels)
    }
}

impl Histogram {
    pub const fn with_buckets(mut self, buckets: &'static [f64]) -> Histogram {
        self.buckets = buckets;
        self
    }

    pub fn observe(&self, labels: &[&str], took: Duration) {
        let register = || {
            register_histogram_vec!(self.name, self.help, self.labels, self.buckets.to_vec())
                .expect(ONCE)
        };
        self.registered.get_or_init(register).with_label_values(labels).observe(took.as_secs_f64());
    }
}
