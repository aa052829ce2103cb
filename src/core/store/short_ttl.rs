//! The TTLs that begin again after an outage; see `restart`.

use super::time::ClusterTime;

/// The longest TTL that begins again, in seconds: that of a session of etcd's client. A restart would delay
/// the expiry of longer ones too much.
pub(crate) const RESTARTED_TTL_MAX: u8 = 60;

/// How often a TTL begins again without a renewal. So repeated outages keep no dead key for ever.
pub(crate) const RESTARTS_MAX: u8 = 3;

/// What a node needs for a restart of its TTL. It has one byte, so that a node needs no more memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShortTtl(u8);

impl ShortTtl {
    const SECONDS_BITS: u32 = 6;

    /// Returns the default, which never begins again, if the TTL is not short.
    #[must_use]
    pub fn new(seconds: u64, restarts: u8) -> Self {
        match u8::try_from(seconds) {
            Ok(seconds @ 1..=RESTARTED_TTL_MAX) => {
                Self(seconds | (restarts.min(RESTARTS_MAX) << Self::SECONDS_BITS))
            }
            _ => Self::default(),
        }
    }

    /// The TTL, rounded down. 0 if it is not short, or not known.
    #[must_use]
    pub fn seconds(self) -> u8 {
        self.0 & ((1 << Self::SECONDS_BITS) - 1)
    }

    /// How often the TTL has begun again since the last write.
    #[must_use]
    pub fn restarts(self) -> u8 {
        self.0 >> Self::SECONDS_BITS
    }

    /// The deadline after a restart at `time`. `None` if it would not be later than `deadline`.
    pub(super) fn restarted(self, deadline: ClusterTime, time: ClusterTime) -> Option<ClusterTime> {
        let later = time.plus(u64::from(self.seconds()) * 1000);
        (self.seconds() > 0 && self.restarts() < RESTARTS_MAX && later > deadline).then_some(later)
    }
}
