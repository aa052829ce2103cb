//! Cluster time, by which keys expire.

/// A reading of the cluster's clock, in milliseconds.
///
/// The clock advances only while there is a leader, and does not depend on wall clocks. The
/// readings in the log never decrease.
///
/// A store only compares and adds readings. So while `transfer::import` replays the log of an etcd, its
/// private store uses etcd's unit instead: nanoseconds since 1970.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterTime(pub u64);

impl ClusterTime {
    /// The reading `ms` milliseconds later; saturates instead of wrapping.
    #[must_use]
    pub fn plus(self, ms: u64) -> Self {
        Self(self.0.saturating_add(ms))
    }
}
