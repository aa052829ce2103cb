//! Metrics in Prometheus' text format.

use prometheus::TextEncoder;
use prometheus::proto::{Bucket, Counter, Gauge, Histogram, LabelPair, Metric, MetricFamily, MetricType};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The name and the value of each label of a sample.
pub type Labels<'a> = Vec<(&'a str, String)>;

/// The values of metrics at one moment.
#[derive(Debug, Default)]
pub struct Metrics(Vec<MetricFamily>);

impl Metrics {
    /// Adds a gauge without labels.
    pub fn gauge(&mut self, name: &str, help: &str, value: f64) {
        self.gauges(name, help, [(vec![], value)]);
    }

    /// Adds a counter without labels.
    pub fn counter(&mut self, name: &str, help: &str, value: f64) {
        self.counters(name, help, [(vec![], value)]);
    }

    /// Adds a gauge with a sample for each set of labels.
    pub fn gauges<'a>(
        &mut self,
        name: &str,
        help: &str,
        samples: impl IntoIterator<Item = (Labels<'a>, f64)>,
    ) {
        let samples = samples.into_iter().map(|(labels, value)| {
            let mut gauge = Gauge::default();
            gauge.set_value(value);
            let mut metric = metric(labels);
            metric.set_gauge(gauge);
            metric
        });
        self.add(MetricType::GAUGE, name, help, samples.collect());
    }

    /// Adds a counter with a sample for each set of labels.
    pub fn counters<'a>(
        &mut self,
        name: &str,
        help: &str,
        samples: impl IntoIterator<Item = (Labels<'a>, f64)>,
    ) {
        let samples = samples.into_iter().map(|(labels, value)| {
            let mut counter = Counter::default();
            counter.set_value(value);
            let mut metric = metric(labels);
            metric.set_counter(counter);
            metric
        });
        self.add(MetricType::COUNTER, name, help, samples.collect());
    }

    /// Adds a histogram of durations. `first_bound` is the upper bound of the first bucket in seconds.
    pub fn histograms<'a>(
        &mut self,
        name: &str,
        help: &str,
        first_bound: f64,
        samples: impl IntoIterator<Item = (Labels<'a>, DurationCounts)>,
    ) {
        let samples = samples.into_iter().map(|(labels, counts)| {
            let mut metric = metric(labels);
            metric.set_histogram(histogram(&counts, first_bound));
            metric
        });
        self.add(MetricType::HISTOGRAM, name, help, samples.collect());
    }

    fn add(&mut self, kind: MetricType, name: &str, help: &str, samples: Vec<Metric>) {
        if samples.is_empty() {
            return;
        }
        let mut family = MetricFamily::default();
        family.set_name(name.to_owned());
        family.set_help(help.to_owned());
        family.set_field_type(kind);
        family.set_metric(samples);
        self.0.push(family);
    }

    /// Returns the text for Prometheus.
    ///
    /// # Errors
    /// A metric has no name.
    pub fn encode(&self) -> Result<String, String> {
        TextEncoder::new().encode_to_string(&self.0).map_err(|error| error.to_string())
    }
}

/// Prometheus counts cumulatively. Its last bucket, which has no bound, is the total count.
fn histogram(DurationCounts { buckets, sum }: &DurationCounts, first_bound: f64) -> Histogram {
    let (mut histogram, mut total, mut bound) = (Histogram::default(), 0, first_bound);
    let mut bounded = Vec::with_capacity(buckets.len());
    for (at, count) in buckets.iter().enumerate() {
        total += count;
        if at + 1 < buckets.len() {
            let mut bucket = Bucket::default();
            bucket.set_upper_bound(bound);
            bucket.set_cumulative_count(total);
            bounded.push(bucket);
            bound *= 2.0;
        }
    }
    histogram.set_bucket(bounded);
    histogram.set_sample_count(total);
    histogram.set_sample_sum(sum.as_secs_f64());
    histogram
}

fn metric(labels: Labels<'_>) -> Metric {
    let pairs = labels.into_iter().map(|(name, value)| {
        let mut pair = LabelPair::default();
        pair.set_name(name.to_owned());
        pair.set_value(value);
        pair
    });
    Metric::from_label(pairs.collect())
}

/// How many durations were in each bucket. The upper bound of each bucket is twice that of the one
/// before. The last bucket has none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DurationCounts {
    /// The number of durations by bucket.
    pub buckets: Vec<u64>,
    /// The sum of all durations.
    pub sum: Duration,
}

/// Number of buckets of [`Durations`]: 1 ms, 2 ms, and so on up to 8 s, as in etcd, and one without a
/// bound.
const BUCKETS: usize = 15;

/// Counts durations from any thread.
#[derive(Debug, Default)]
pub struct Durations {
    buckets: [AtomicU64; BUCKETS],
    nanos: AtomicU64,
}

impl Durations {
    /// The upper bound of the first bucket, in seconds.
    pub const FIRST_BOUND: f64 = 0.001;

    /// Adds a duration.
    pub fn record(&self, duration: Duration) {
        let bucket = (0..BUCKETS - 1).find(|bucket| duration <= Duration::from_millis(1 << bucket));
        self.buckets[bucket.unwrap_or(BUCKETS - 1)].fetch_add(1, Ordering::Relaxed);
        self.nanos.fetch_add(duration.as_nanos() as u64, Ordering::Relaxed);
    }

    /// Returns the sum of all durations.
    pub fn sum(&self) -> Duration {
        Duration::from_nanos(self.nanos.load(Ordering::Relaxed))
    }

    /// Returns the counts since the start.
    pub fn counts(&self) -> DurationCounts {
        DurationCounts {
            buckets: self.buckets.iter().map(|bucket| bucket.load(Ordering::Relaxed)).collect(),
            sum: self.sum(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_has_cumulative_buckets() {
        let durations = Durations::default();
        for millis in [1, 3, 4, 20_000] {
            durations.record(Duration::from_millis(millis));
        }
        let mut metrics = Metrics::default();
        metrics.gauges("none", "Has no samples.", []);
        metrics.counters("a_total", "Help.", [(vec![("To", "\"x\"".to_owned())], 2.0)]);
        metrics.histograms("b", "Help.", Durations::FIRST_BOUND, [(vec![], durations.counts())]);
        let text = metrics.encode().unwrap();
        for line in [
            r#"a_total{To="\"x\""} 2"#,
            r#"b_bucket{le="0.001"} 1"#,
            r#"b_bucket{le="0.002"} 1"#,
            r#"b_bucket{le="0.004"} 3"#,
            r#"b_bucket{le="8.192"} 3"#,
            r#"b_bucket{le="+Inf"} 4"#,
            "b_sum 20.008",
            "b_count 4",
        ] {
            assert!(text.lines().any(|found| found == line), "{line}: {text}");
        }
        assert!(!text.contains("none"));
    }
}
