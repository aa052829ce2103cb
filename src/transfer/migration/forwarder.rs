//! Forwards the requests of clients to the etcd, and remembers the indexes of their writes.
//!
//! From these indexes, `quorate import --cut-over` concludes which writes did not come through the
//! members, so that no client is left behind at the etcd.

use super::etcd::{Etcd, EtcdError, PROBE_INTERVAL};
use crate::member::Handle;
use crate::tls::TlsFiles;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// Maximum number of writes, and of indexes of the copy, that are remembered.
const WRITES_MAX: usize = 100_000;

/// How often the index of the copy is noted.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);

/// New connections are used after this time, because the certificate of this member may have been
/// renewed.
const CONNECTIONS_AGE_MAX: Duration = Duration::from_secs(3600);

/// The connections of this member to the etcd.
#[derive(Debug)]
pub(crate) struct Forwarder {
    tls: TlsFiles,
    /// The present connections, and when they were created.
    etcd: Mutex<Option<(Instant, Arc<Etcd>)>>,
    /// When writes were forwarded, and their indexes.
    writes: Mutex<VecDeque<(Instant, u64)>>,
    /// When the complete copy reached which index. Refreshed TTLs leave no other trace.
    indexes: Mutex<VecDeque<(Instant, u64)>>,
}

impl Forwarder {
    /// `tls` contains the files of the client port.
    pub(crate) fn new(tls: TlsFiles) -> Self {
        Self { tls, etcd: Mutex::default(), writes: Mutex::default(), indexes: Mutex::default() }
    }

    /// During a migration, keeps to a member of the etcd with a quorum, and notes the index of the copy.
    /// Never returns.
    pub(crate) async fn observe(&self, member: &Handle) {
        let migration = || member.summary().migration.clone().filter(|migration| !migration.is_finished());
        let probe = async {
            loop {
                member.migrating().await;
                if let Some(Ok(etcd)) =
                    migration().map(|migration| self.etcd(&migration.from, &migration.authorization))
                {
                    etcd.probe().await;
                }
                sleep(PROBE_INTERVAL).await;
            }
        };
        let sample = async {
            loop {
                let is_complete = migration().is_some_and(|migration| migration.is_complete);
                self.add_index(is_complete.then(|| member.summary().index));
                member.migrating().await;
                sleep(SAMPLE_INTERVAL).await;
            }
        };
        tokio::join!(probe, sample);
    }

    /// `None` means that there is no complete copy.
    fn add_index(&self, index: Option<u64>) {
        let mut indexes = self.indexes.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(index) = index else { return indexes.clear() };
        if indexes.back().is_none_or(|last| last.1 != index) {
            remember(&mut indexes, index);
        }
    }

    /// The index that the copy had `period` ago. If this member has not observed it for so long, returns
    /// the first known index. Also returns the part of `period` that was observed.
    pub(crate) fn index_before(&self, period: Duration) -> Option<(u64, Duration)> {
        let indexes = self.indexes.lock().unwrap_or_else(PoisonError::into_inner);
        let (time, index) = indexes.iter().rfind(|(time, _)| time.elapsed() >= period).or(indexes.front())?;
        Some((*index, time.elapsed().min(period)))
    }

    /// The etcd with these client URLs. See [`Etcd::new`].
    ///
    /// # Errors
    /// A certificate cannot be read.
    pub(crate) fn etcd(&self, urls: &[String], authorization: &str) -> Result<Arc<Etcd>, EtcdError> {
        let mut known = self.etcd.lock().unwrap_or_else(PoisonError::into_inner);
        let is_current = |since: &Instant, etcd: &Etcd| {
            since.elapsed() < CONNECTIONS_AGE_MAX && etcd.is_at(urls, authorization)
        };
        if let Some((_, etcd)) = known.as_ref().filter(|(since, etcd)| is_current(since, etcd)) {
            return Ok(Arc::clone(etcd));
        }
        let etcd = Arc::new(Etcd::new(urls, authorization, &self.tls)?);
        *known = Some((Instant::now(), Arc::clone(&etcd)));
        Ok(etcd)
    }

    /// Remembers a write that the etcd applied at `index`.
    pub(crate) fn add_write(&self, index: u64) {
        remember(&mut self.writes.lock().unwrap_or_else(PoisonError::into_inner), index);
    }

    /// The indexes of the writes that were forwarded during the last `period`.
    pub(crate) fn recent_writes(&self, period: Duration) -> Vec<u64> {
        let writes = self.writes.lock().unwrap_or_else(PoisonError::into_inner);
        writes.iter().filter(|(time, _)| time.elapsed() <= period).map(|(_, index)| *index).collect()
    }
}

fn remember(indexes: &mut VecDeque<(Instant, u64)>, index: u64) {
    if indexes.len() >= WRITES_MAX {
        indexes.pop_front();
    }
    indexes.push_back((Instant::now(), index));
}
