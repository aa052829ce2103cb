//! Groups requests into batches: writes into messages and log entries, and reads into ReadIndex
//! rounds. Each message and each entry costs every member a wake-up and perhaps an fsync, whatever
//! its size.
//!
//! A batch is sent when it reaches the recent peak of concurrent requests. By then, every client
//! that sends its requests one after another has sent the next one. So a single client never waits.
//! Each request also has a maximum wait.
//!
//! A service registry receives thousands of renewals (`ttl::renewals`) per second, and a short delay is
//! harmless. So entries with only renewals are at least [`RENEWAL_INTERVAL`] apart. Followers
//! send their renewals to the leader shortly before the next entry is due, so that a renewal
//! does not wait a second time at the leader:
//!
//! ```text
//!  leader    entry ------------- 10 ms ------------- entry
//!  follower      receives it          sends its renewals (after 8 ms)
//! ```
//!
//! Any other write is sent at once, together with the waiting renewals. And renewals do not wait if
//! a commit takes half of that interval anyway: then the disks or the network limit the rate, and not the
//! processors. Nor do they wait while entries are rare ([`EntryRate`]), because no other renewal would join them.

use std::time::Duration;

/// Minimum time between two entries that contain only renewals.
pub(crate) const RENEWAL_INTERVAL: Duration = Duration::from_millis(10);

/// A follower sends its renewals this long before the next entry is due. This allows for the
/// network delay, and for timers with millisecond resolution.
const SEND_AHEAD: Duration = Duration::from_millis(2);

/// Returns how long a renewal waits at the leader, which proposed its last entry at `last_entry`.
pub(crate) fn until_next_entry(last_entry: Duration, now: Duration) -> Duration {
    (last_entry + RENEWAL_INTERVAL).saturating_sub(now)
}

/// Returns how long a renewal waits at a follower, which received its last entry at `last_entry`
/// and sent its last batch at `last_batch`. If the batch for the next entry was already sent, the
/// renewal waits for the batch after it.
pub(crate) fn until_next_batch(last_entry: Duration, last_batch: Duration, now: Duration) -> Duration {
    let next = last_entry + RENEWAL_INTERVAL.saturating_sub(SEND_AHEAD);
    let is_late = last_batch + SEND_AHEAD >= next && now < last_entry + RENEWAL_INTERVAL + SEND_AHEAD;
    (if is_late { last_batch + RENEWAL_INTERVAL } else { next }).saturating_sub(now)
}

/// Measures whether entries follow each other closely enough for renewals to wait.
#[derive(Debug, Default)]
pub(crate) struct EntryRate {
    /// Entries since the last tick.
    entries: u32,
    /// Moving average of the entries in one [`RENEWAL_INTERVAL`].
    per_interval: f64,
}

impl EntryRate {
    /// Less than 1, because renewals that wait produce at most one entry in each interval.
    const FREQUENT: f64 = 0.8;

    pub(crate) fn on_entry(&mut self) {
        self.entries = self.entries.saturating_add(1);
    }

    /// Returns whether entries are frequent. `tick` is the time since the last call.
    pub(crate) fn tick(&mut self, tick: Duration) -> bool {
        let latest = f64::from(std::mem::take(&mut self.entries)) * RENEWAL_INTERVAL.div_duration_f64(tick);
        self.per_interval += (latest - self.per_interval) / 4.0;
        self.per_interval >= Self::FREQUENT
    }
}

/// Decides when the requests since the last batch are sent.
#[derive(Debug, Default)]
pub(crate) struct Batcher {
    /// When the batch must be sent.
    due: Option<Duration>,
    /// Recent peak of concurrent requests; decays by 1/8 per batch.
    recent_peak: usize,
}

impl Batcher {
    /// Adds a request that can wait for up to `max_wait`.
    pub(crate) fn add(&mut self, max_wait: Duration, now: Duration) {
        let due = now + max_wait;
        self.due = Some(self.due.map_or(due, |earlier| earlier.min(due)));
    }

    pub(crate) fn recent_peak(&self) -> usize {
        self.recent_peak
    }

    /// Makes the batch due now.
    pub(crate) fn flush_now(&mut self) {
        self.due = Some(Duration::ZERO);
    }

    /// Whether a batch of `count` requests should be sent now.
    pub(crate) fn is_due(&self, count: usize, now: Duration) -> bool {
        count >= self.recent_peak || self.due.is_none_or(|due| due <= now)
    }

    /// When the batch is due if no other request arrives.
    pub(crate) fn wake_at(&self) -> Option<Duration> {
        self.due
    }

    /// Starts the next batch. `in_flight` is the number of requests that are unanswered now.
    pub(crate) fn on_sent(&mut self, in_flight: usize) {
        let recent_peak = in_flight.max(self.recent_peak - self.recent_peak.div_ceil(8));
        *self = Self { due: None, recent_peak };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngExt as _, SeedableRng as _};
    use rand_chacha::ChaCha8Rng;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn a_follower_sends_one_batch_per_entry() {
        let entry = MS * 100;
        // When the last batch was sent, when a renewal arrives, and when it is sent; in ms.
        let table = [
            (98, 100, 108),
            (98, 107, 108),
            (98, 109, 109),
            (103, 104, 108),
            (103, 109, 109),
            (106, 107, 116),
            (108, 109, 118),
            (108, 111, 118),
            (108, 112, 112),
            (108, 500, 500),
        ];
        for (last_batch, arrives, sent) in table {
            let wait = until_next_batch(entry, MS * last_batch, MS * arrives);
            assert_eq!(MS * arrives + wait, MS * sent, "{last_batch}, {arrives}");
        }
    }

    #[test]
    fn entries_are_frequent_from_about_one_in_each_interval() {
        // Entries per second, and the least and the most of 1,000 ticks at which they are frequent.
        for (per_second, ticks) in [(0, 0..=0), (50, 0..=10), (200, 990..=1_000), (5_000, 1_000..=1_000)] {
            let (mut rng, mut rate) = (ChaCha8Rng::seed_from_u64(1), EntryRate::default());
            let frequent = (0..1_000).filter(|_| {
                (0..1_000).filter(|_| rng.random_ratio(per_second, 10_000)).for_each(|_| rate.on_entry());
                rate.tick(MS * 100)
            });
            assert!(ticks.contains(&frequent.count()), "{per_second}");
        }
    }

    #[test]
    fn a_single_client_never_waits() {
        let mut batcher = Batcher::default();
        for at in 1..100 {
            batcher.add(RENEWAL_INTERVAL, MS * at);
            assert!(batcher.is_due(1, MS * at), "{at}");
            batcher.on_sent(1);
        }
    }

    #[test]
    fn clients_that_send_one_request_after_another_share_batches() {
        let mut batcher = Batcher::default();
        batcher.add(RENEWAL_INTERVAL, MS);
        batcher.on_sent(1);
        // Seven others arrive while the first is in flight.
        for in_flight in 2..=8 {
            batcher.add(RENEWAL_INTERVAL, MS);
            batcher.on_sent(in_flight);
        }
        for round in 2..50 {
            for count in 1..=8 {
                batcher.add(RENEWAL_INTERVAL, MS * round);
                assert_eq!(batcher.is_due(count, MS * round), count == 8, "{count} in {round}");
            }
            batcher.on_sent(8);
        }
        // One client has stopped. The others wait for it once.
        let mut waits = 0;
        for round in 50..60 {
            batcher.add(RENEWAL_INTERVAL, MS * 10 * round);
            if !batcher.is_due(7, MS * 10 * round) {
                waits += 1;
                assert!(batcher.is_due(7, MS * 10 * round + RENEWAL_INTERVAL));
            }
            batcher.on_sent(7);
        }
        assert_eq!(waits, 1);
    }

    #[test]
    fn independent_clients_share_batches_for_most_of_the_interval() {
        // Two requests per millisecond; each is applied two milliseconds after it was sent.
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let (mut batcher, mut count, mut applied, mut now) = (Batcher::default(), 0, vec![], MS);
        let (mut batches, mut requests) = (0, 0);
        for _ in 0..10_000u32 {
            now += MS * rng.random_range(0..=1_000) / 1_000;
            applied.retain(|(until, _)| *until > now);
            batcher.add(RENEWAL_INTERVAL, now);
            count += 1;
            if batcher.is_due(count, now) {
                applied.push((now + MS * 2, count));
                batcher.on_sent(applied.iter().map(|(_, count)| count).sum());
                (batches, requests) = (batches + 1, requests + count);
                count = 0;
            }
        }
        assert!(requests / batches >= 6, "{requests} requests in {batches} batches");
    }

    #[test]
    fn renewals_are_sent_with_the_next_write() {
        let mut batcher = Batcher::default();
        batcher.on_sent(100);
        batcher.add(RENEWAL_INTERVAL, MS);
        assert_eq!(batcher.wake_at(), Some(MS + RENEWAL_INTERVAL));
        assert!(!batcher.is_due(1, MS * 2));
        batcher.add(Duration::ZERO, MS * 2);
        assert!(batcher.is_due(2, MS * 2), "the renewals are sent with the write");
    }
}
