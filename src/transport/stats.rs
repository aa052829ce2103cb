//! Statistics about the traffic with each peer.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime};

use super::shared::lock;

/// Traffic with one peer since it was added.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerStats {
    /// When the current connection to the peer was accepted; `None` if there is none.
    pub connected_since: Option<SystemTime>,
    /// Since when the peer is connected without a failure. A renewed connection does not change it.
    pub active_since: Option<Instant>,
    /// Since when all attempts to connect have failed.
    pub failing_since: Option<Instant>,
    /// The URL of the last connection.
    pub url: Option<String>,
    /// Whether the peer has an open stream to this member.
    pub inbound: bool,
    /// The program version that the peer sent with its last connection.
    pub version: Option<String>,
    /// Why the last connection failed or ended; `None` while connected.
    pub last_error: Option<String>,
    /// Frames sent.
    pub frames_out: u64,
    /// Bytes of the frames sent.
    pub bytes_out: u64,
    /// Frames received.
    pub frames_in: u64,
    /// Bytes of the frames received.
    pub bytes_in: u64,
    /// Size of the messages in the queue, in bytes.
    pub queued_bytes: u64,
    /// The last round trip of the current connection, including the time in send buffers.
    pub round_trip: Option<Duration>,
    /// Statistics of all round trips.
    pub round_trips: RoundTrips,
    /// How often a connection failed or ended.
    pub failures: u64,
}

/// As in etcd: up to 3.3 s, and one bucket for longer times.
const ROUND_TRIP_BUCKETS: usize = 17;

/// Statistics of the time between sending a frame and receiving its receipt.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RoundTrips {
    /// Number of measurements.
    pub count: u64,
    /// The last measurement. All durations are zero if `count` is 0.
    pub last: Duration,
    /// Mean.
    pub mean: Duration,
    /// Standard deviation.
    pub deviation: Duration,
    /// Minimum.
    pub min: Duration,
    /// Maximum.
    pub max: Duration,
    /// Sum.
    pub sum: Duration,
    /// Number by duration: at most 0.1 ms, at most 0.2 ms, and so on. The last bucket has no upper bound.
    pub buckets: [u64; ROUND_TRIP_BUCKETS],
}

/// Computes mean and standard deviation with Welford's algorithm, in seconds.
#[derive(Debug, Default)]
struct RunningStats {
    summary: RoundTrips,
    mean: f64,
    /// The sum of the squared differences from the mean.
    squares: f64,
}

impl RunningStats {
    fn add(&mut self, time: Duration) {
        let summary = &mut self.summary;
        summary.min = if summary.count == 0 { time } else { summary.min.min(time) };
        summary.max = summary.max.max(time);
        summary.last = time;
        summary.sum += time;
        let bucket = (0..ROUND_TRIP_BUCKETS - 1).find(|at| time <= Duration::from_micros(100 << at));
        summary.buckets[bucket.unwrap_or(ROUND_TRIP_BUCKETS - 1)] += 1;
        summary.count += 1;
        let (count, seconds) = (summary.count as f64, time.as_secs_f64());
        let difference = seconds - self.mean;
        self.mean += difference / count;
        self.squares += difference * (seconds - self.mean);
        summary.mean = Duration::from_secs_f64(self.mean.max(0.0));
        summary.deviation = Duration::from_secs_f64((self.squares / count).max(0.0).sqrt());
    }
}

#[derive(Debug, Default)]
pub(super) struct Counters {
    pub(super) frames_out: AtomicU64,
    pub(super) bytes_out: AtomicU64,
    pub(super) frames_in: AtomicU64,
    pub(super) bytes_in: AtomicU64,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    connected_since: Option<SystemTime>,
    active_since: Option<Instant>,
    failing_since: Option<Instant>,
    url: Option<String>,
    inbound: u32,
    version: Option<String>,
    last_error: Option<String>,
    /// The distinct errors since the last connection.
    errors: Vec<String>,
    round_trip: Option<Duration>,
    round_trips: RunningStats,
    failures: u64,
}

impl State {
    fn disconnect(&mut self) {
        (self.connected_since, self.active_since, self.round_trip) = (None, None, None);
    }
}

/// Upper bound of the length of `State::errors`. Further errors are not logged.
const ERRORS_MAX: usize = 16;

impl Counters {
    pub(super) fn connected(&self, url: &str) {
        let mut state = lock(&self.state);
        state.connected_since = Some(SystemTime::now());
        state.active_since.get_or_insert_with(Instant::now);
        state.failing_since = None;
        state.url = Some(url.to_owned());
        state.last_error = None;
        state.errors.clear();
    }

    /// Records that this member no longer wants a connection.
    pub(super) fn closed(&self) {
        let mut state = lock(&self.state);
        state.disconnect();
        state.failing_since = None;
    }

    /// Records why a connection failed or ended. Returns whether to log the error: each error is
    /// logged once until the peer is connected again.
    pub(super) fn failed(&self, error: &str) -> bool {
        let mut state = lock(&self.state);
        state.disconnect();
        state.failing_since.get_or_insert_with(Instant::now);
        state.failures += 1;
        state.last_error = Some(error.to_owned());
        let is_new = state.errors.len() < ERRORS_MAX && !state.errors.iter().any(|known| known == error);
        if is_new {
            state.errors.push(error.to_owned());
        }
        is_new
    }

    /// Whether this error has occurred since the last connection.
    pub(super) fn has_failed_with(&self, error: &str) -> bool {
        lock(&self.state).errors.iter().any(|known| known == error)
    }

    pub(super) fn round_trip(&self, time: Duration) {
        let mut state = lock(&self.state);
        state.round_trip = Some(time);
        state.round_trips.add(time);
    }

    pub(super) fn inbound_opened(&self, version: String) {
        let mut state = lock(&self.state);
        state.inbound += 1;
        state.version = Some(version);
    }

    pub(super) fn inbound_closed(&self) {
        let mut state = lock(&self.state);
        state.inbound = state.inbound.saturating_sub(1);
    }

    pub(super) fn snapshot(&self, queued_bytes: usize) -> PeerStats {
        let state = lock(&self.state);
        let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        PeerStats {
            connected_since: state.connected_since,
            active_since: state.active_since,
            failing_since: state.failing_since,
            url: state.url.clone(),
            inbound: state.inbound > 0,
            version: state.version.clone(),
            last_error: state.last_error.clone(),
            frames_out: load(&self.frames_out),
            bytes_out: load(&self.bytes_out),
            frames_in: load(&self.frames_in),
            bytes_in: load(&self.bytes_in),
            queued_bytes: queued_bytes as u64,
            round_trip: state.round_trip,
            round_trips: state.round_trips.summary,
            failures: state.failures,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mean_and_deviation_of_round_trips_are_correct() {
        let mut stats = RunningStats::default();
        assert_eq!(stats.summary, RoundTrips::default());
        for millis in [4, 2, 6, 4] {
            stats.add(Duration::from_millis(millis));
        }
        let RoundTrips { count, last, mean, deviation, min, max, .. } = stats.summary;
        let micros = |time: Duration| (time + Duration::from_nanos(500)).as_micros();
        assert_eq!((count, micros(last), micros(min), micros(max)), (4, 4000, 2000, 6000));
        assert_eq!((micros(mean), micros(deviation)), (4000, 1414));
    }
}
