//! A latency histogram.

/// Counts of durations, in nanoseconds. The error of a quantile is at most 1 %.
#[derive(Clone, Debug)]
pub(crate) struct Histogram(hdrhistogram::Histogram<u64>);

impl Default for Histogram {
    fn default() -> Self {
        Self(hdrhistogram::Histogram::new(2).expect("two significant digits are valid"))
    }
}

impl Histogram {
    pub(crate) fn record(&mut self, nanos: u64) {
        self.0 += nanos;
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        self.0 += &other.0;
    }

    pub(crate) fn total(&self) -> u64 {
        self.0.len()
    }

    /// The quantile `q` in nanoseconds, or 0 if the histogram is empty.
    pub(crate) fn quantile(&self, q: f64) -> u64 {
        self.0.value_at_quantile(q)
    }
}
