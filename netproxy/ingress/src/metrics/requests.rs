//! The number and the duration of each route's requests.
//!
//! A series of the library has its own copy of name, help and labels, which is more memory than a
//! route has. So only the numbers are kept, and a scrape makes series of them.

use std::{
    collections::HashMap,
    sync::{Arc, LazyLock},
};

use kontiki_routing::{Kind, Source};
use parking_lot::Mutex;
use prometheus::{
    DEFAULT_BUCKETS,
    core::{Collector, Desc},
    proto::{Bucket, Counter, Histogram, LabelPair, Metric, MetricFamily, MetricType},
};

/// The values of `ingress`, `namespace` and `service`.
type Labels = [Box<str>; 3];

static ALL: LazyLock<Mutex<HashMap<Labels, Arc<Requests>>>> = LazyLock::new(|| {
    prometheus::register(Box::new(Series::new())).expect("each metric is registered once");
    Mutex::default()
});

/// The requests with the same labels.
#[derive(Default)]
pub(crate) struct Requests(Mutex<Counts>);

#[derive(Clone, Default)]
struct Counts {
    by_status: Vec<(u16, u64)>,
    by_bucket: [u64; DEFAULT_BUCKETS.len()],
    seconds: f64,
}

impl Requests {
    /// A route of Gateway API is `KIND/NAME`, which no Ingress can be called.
    pub(crate) fn for_route(source: &Source, service: &str) -> Arc<Requests> {
        let name = match source.kind {
            Kind::Ingress => source.key.name.clone(),
            kind => format!("{}/{}", kind.name(), source.key.name),
        };
        let labels = [name.as_str(), &source.key.namespace, service].map(Box::from);
        ALL.lock().entry(labels).or_default().clone()
    }

    /// Removes the series that no route or request has any more.
    pub(crate) fn forget_unused() {
        ALL.lock().retain(|_, requests| Arc::strong_count(requests) > 1);
    }

    /// Counts a request that has ended.
    pub(crate) fn count(&self, status: u16, seconds: f64) {
        let mut counts = self.0.lock();
        counts.seconds += seconds;
        if let Some(bucket) = DEFAULT_BUCKETS.iter().position(|bound| seconds <= *bound) {
            counts.by_bucket[bucket] += 1;
        }
        match counts.by_status.iter_mut().find(|(known, _)| *known == status) {
            Some((_, count)) => *count += 1,
            None => counts.by_status.push((status, 1)),
        }
    }
}

impl Counts {
    fn histogram(&self) -> Histogram {
        let (mut histogram, mut below) = (Histogram::default(), 0);
        let buckets = DEFAULT_BUCKETS.iter().zip(self.by_bucket).map(|(bound, count)| {
            let mut bucket = Bucket::default();
            below += count;
            bucket.set_upper_bound(*bound);
            bucket.set_cumulative_count(below);
            bucket
        });
        histogram.set_bucket(buckets.collect());
        histogram.set_sample_count(self.by_status.iter().map(|(_, count)| count).sum());
        histogram.set_sample_sum(self.seconds);
        histogram
    }
}

struct Series {
    requests: Desc,
    durations: Desc,
}

impl Series {
    fn new() -> Series {
        let describe = |name: &str, help: &str| {
            Desc::new(name.to_owned(), help.to_owned(), Vec::new(), HashMap::new())
                .expect("the name is valid")
        };
        Series {
            requests: describe(
                "nginx_ingress_controller_requests",
                "The total number of client requests",
            ),
            durations: describe(
                "nginx_ingress_controller_request_duration_seconds",
                "The request processing time in seconds",
            ),
        }
    }
}

impl Collector for Series {
    fn desc(&self) -> Vec<&Desc> {
        vec![&self.requests, &self.durations]
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let (mut requests, mut durations) = (Vec::new(), Vec::new());
        for ([ingress, namespace, service], counts) in &*ALL.lock() {
            let counts = counts.0.lock().clone();
            let mut metric = labeled(&[ingress, namespace, service]);
            metric.set_histogram(counts.histogram());
            durations.push(metric);
            for (status, count) in counts.by_status {
                let mut metric = labeled(&[ingress, namespace, service, &status.to_string()]);
                let mut counter = Counter::default();
                counter.set_value(count as f64);
                metric.set_counter(counter);
                requests.push(metric);
            }
        }
        vec![
            family(&self.requests, MetricType::COUNTER, requests),
            family(&self.durations, MetricType::HISTOGRAM, durations),
        ]
    }
}

fn labeled(values: &[&str]) -> Metric {
    let names = ["ingress", "namespace", "service", "status"];
    let pairs = names.into_iter().zip(values).map(|(name, value)| {
        let mut pair = LabelPair::default();
        pair.set_name(name.to_owned());
        pair.set_value((*value).to_owned());
        pair
    });
    Metric::from_label(pairs.collect())
}

fn family(description: &Desc, kind: MetricType, metrics: Vec<Metric>) -> MetricFamily {
    let mut family = MetricFamily::default();
    family.set_name(description.fq_name.clone());
    family.set_help(description.help.clone());
    family.set_field_type(kind);
    family.set_metric(metrics);
    family
}

#[cfg(test)]
mod tests {
    use kontiki_client::ObjectKey;
    use prometheus::{HistogramOpts, HistogramVec, IntCounterVec, Opts, TextEncoder};

    use super::*;

    fn lines(families: &[MetricFamily]) -> Vec<String> {
        let text = TextEncoder::new().encode_to_string(families).unwrap();
        let own = text.lines().filter(|line| line.contains("\"counted\""));
        let mut own: Vec<String> = own.map(str::to_owned).collect();
        own.sort();
        own
    }

    #[test]
    fn series_are_those_of_the_library_while_their_route_exists() {
        let (series, names) = (Series::new(), ["namespace", "ingress", "service", "status"]);
        let counters = IntCounterVec::new(Opts::new(series.requests.fq_name, "-"), &names).unwrap();
        let options = HistogramOpts::new(series.durations.fq_name, "-");
        let histograms = HistogramVec::new(options, &names[..3]).unwrap();
        let source = Source { kind: Kind::Ingress, key: ObjectKey::new("counted", "shop") };
        let requests = Requests::for_route(&source, "web");
        for (status, seconds) in [(200, 0.0), (200, 0.25), (404, 0.375), (200, 11.0)] {
            requests.count(status, seconds);
            counters.with_label_values(&["counted", "shop", "web", &status.to_string()]).inc();
            histograms.with_label_values(&["counted", "shop", "web"]).observe(seconds);
        }
        Requests::forget_unused();
        let expected = lines(&[counters.collect(), histograms.collect()].concat());
        assert_eq!(lines(&prometheus::gather()), expected);
        drop(requests);
        Requests::forget_unused();
        assert_eq!(lines(&prometheus::gather()), [""; 0]);
    }
}
