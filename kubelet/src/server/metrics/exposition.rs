//! Metrics that are created for each response, because their labels contain containers.

use prometheus::{
    TextEncoder,
    proto::{Counter, Gauge, LabelPair, Metric, MetricFamily, MetricType},
};

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Sample {
    /// Names and values.
    pub(super) labels: Vec<(&'static str, String)>,
    pub(super) value: f64,
    /// Its timestamp in milliseconds since 1970; 0 is the time of the scrape.
    pub(super) at: i64,
}

/// Nanoseconds as seconds.
pub(super) fn seconds(nanoseconds: u64) -> f64 {
    nanoseconds as f64 / 1e9
}

#[derive(Default)]
pub(super) struct Exposition(Vec<MetricFamily>);

impl Exposition {
    pub(super) fn counters(
        &mut self,
        name: &str,
        help: &str,
        samples: impl IntoIterator<Item = Sample>,
    ) {
        self.add(name, help, MetricType::COUNTER, samples);
    }

    pub(super) fn gauges(
        &mut self,
        name: &str,
        help: &str,
        samples: impl IntoIterator<Item = Sample>,
    ) {
        self.add(name, help, MetricType::GAUGE, samples);
    }

    fn add(
        &mut self,
        name: &str,
        help: &str,
        kind: MetricType,
        samples: impl IntoIterator<Item = Sample>,
    ) {
        let metrics: Vec<Metric> = samples.into_iter().map(|sample| metric(sample, kind)).collect();
        // The format does not allow empty families.
        if metrics.is_empty() {
            return;
        }
        let mut family = MetricFamily::default();
        family.set_name(name.to_owned());
        family.set_help(help.to_owned());
        family.set_field_type(kind);
        family.set_metric(metrics);
        self.0.push(family);
    }

    /// In Prometheus' text format.
    pub(super) fn text(&self) -> String {
        let mut text = String::new();
        if let Err(error) = TextEncoder::new().encode_utf8(&self.0, &mut text) {
            tracing::error!("cannot encode metrics: {error}");
        }
        text
    }
}

fn metric(sample: Sample, kind: MetricType) -> Metric {
    let label = |(name, value): (&str, String)| {
        let mut label = LabelPair::default();
        label.set_name(name.to_owned());
        label.set_value(value);
        label
    };
    let mut metric = Metric::from_label(sample.labels.into_iter().map(label).collect());
    if kind == MetricType::COUNTER {
        let mut counter = Counter::default();
        counter.set_value(sample.value);
        metric.set_counter(counter);
    } else {
        let mut gauge = Gauge::default();
        gauge.set_value(sample.value);
        metric.set_gauge(gauge);
    }
    metric.set_timestamp_ms(sample.at);
    metric
}
