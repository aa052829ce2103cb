//! The sizes and counts at which the core takes another path.
//!
//! A server always uses [`Thresholds::DEFAULT`]. The simulation shrinks them, so that a small workload
//! reaches each path. None of them affects the result of an entry, so members may use different values.

use crate::replica::state::sessions::WINDOW;

/// A part of the [configuration](super::ReplicaConfig). Each value must be at least 1.
#[derive(Clone, Copy, Debug)]
pub struct Thresholds {
    /// Maximum number of pending writes, and of pending reads. Must be far below the window of a session.
    pub pending_requests: usize,
    /// Size at which a forwarded batch ends, in bytes. The leader replicates one while the next one travels.
    pub forwarded_bytes: usize,
    /// Size of queued requests, in bytes, at which a leader drops forwarded requests. The members that
    /// forwarded them send them again. Renewals have another quarter of this size.
    pub queue_bytes: usize,
    /// Maximum number of queued membership changes. Further ones are dropped, and their origins send them
    /// again.
    pub queued_changes: usize,
    /// Size at which no more requests are added to an entry, in bytes.
    pub entry_bytes: usize,
    /// Maximum number of keys that one entry expires, so that many expiries at once do not delay other
    /// writes.
    pub expiries_per_entry: u32,
    /// Maximum number of leases that one entry renews. It stays far below the size limit of an entry.
    pub leases_per_entry: usize,
    /// Size of uncommitted entries, in bytes, at which a leader stops proposing. Its disk or its
    /// followers are too slow then, and new requests stay queued.
    pub uncommitted_bytes: usize,
    /// Upper bound of one append message, in bytes. A follower acknowledges only whole messages.
    pub message_bytes: u64,
    /// Maximum number of unacknowledged append messages to one peer.
    pub inflight_messages: usize,
    /// The same for entries that the leader reads from its disk.
    pub inflight_messages_from_disk: usize,
    /// Size up to which the copy of a probe keeps its entries, in bytes. Such copies harm no link.
    pub probe_bytes: usize,
    /// A member has caught up if it lacks at most this many entries, or only those of half an election
    /// timeout.
    pub caught_up_entries: u64,
    /// Size of unwritten entries, in bytes, at which a follower drops new ones. The leader sends them
    /// again.
    pub unwritten_bytes: u64,
    /// Maximum number of log writes with held messages. Beyond that, messages are dropped as if the
    /// network had lost them.
    pub held_writes: usize,
    /// Maximum size of committed entries that are applied at once, in bytes. More would delay ticks.
    pub apply_bytes: u64,
    /// Number of digests of earlier states that a member keeps for comparisons.
    pub digests: usize,
}

impl Thresholds {
    /// The values of a server.
    pub const DEFAULT: Self = Self {
        pending_requests: (WINDOW / 8) as usize,
        forwarded_bytes: 64 << 10,
        queue_bytes: 64 << 20,
        queued_changes: 64,
        entry_bytes: 1 << 20,
        expiries_per_entry: 1_000,
        leases_per_entry: 1 << 14,
        uncommitted_bytes: 64 << 20,
        message_bytes: 1 << 20,
        inflight_messages: 256,
        inflight_messages_from_disk: 16,
        probe_bytes: 4 << 10,
        caught_up_entries: 128,
        unwritten_bytes: 64 << 20,
        held_writes: 16_384,
        apply_bytes: 4 << 20,
        digests: 256,
    };
}
