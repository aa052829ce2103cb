//! State that all parts of the transport share.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use super::config::TransportConfig;
use super::extra_time::ExtraTime;
use super::inbox::{Inbox, PeerIdentity};
use crate::limits::LogLimit;

pub(super) struct Shared {
    pub(super) identity: PeerIdentity,
    pub(super) inbox: Arc<dyn Inbox>,
    pub(super) config: TransportConfig,
    /// For warnings about peers that know this member by a retired incarnation.
    pub(super) left_out_log: LogLimit,
    pub(super) extra_time: Mutex<ExtraTime>,
    started: Instant,
}

impl Shared {
    pub(super) fn new(identity: PeerIdentity, inbox: Arc<dyn Inbox>, config: TransportConfig) -> Self {
        Self {
            identity,
            inbox,
            config,
            left_out_log: LogLimit::new(1),
            extra_time: Mutex::default(),
            started: Instant::now(),
        }
    }

    /// Nanoseconds since the transport started, at least 1.
    pub(super) fn nanos(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_nanos()).unwrap_or(u64::MAX).max(1)
    }
}

/// Locks a mutex and ignores poisoning. Only for data that a panic cannot leave inconsistent.
pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
