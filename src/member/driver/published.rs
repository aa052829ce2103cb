//! The applied state that the driver publishes for readers.
//!
//! The published state shares its pages with the state of the replica. The replica must copy a
//! shared page before it writes to it, which is most of the cost of a write in the store. So if
//! nobody has read the published state, the driver withdraws it before it applies the next batch. A
//! reader that arrives during this batch asks the driver, which answers when the batch is applied.
//!
//! Invariants: the published state is never older than the published summary. The summary is never
//! older than a response that the driver has sent.

use super::input::DriverInput;
use crate::auth::Auth;
use crate::member::{BackendError, Summary, View};
use crate::replica::{Founding, Lineage, LogPosition, State};
use arc_swap::{ArcSwap, ArcSwapOption};
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::mpsc::{self, error::TrySendError};
use tokio::sync::oneshot;

/// What the door of a fleet needs besides the [`Summary`]. Programs may build a summary from its fields, so it
/// cannot get further ones.
#[derive(Default)]
struct Past {
    foundings: Arc<Vec<Founding>>,
    applied: LogPosition,
    removed: Arc<BTreeSet<u64>>,
}

pub(crate) struct Published {
    summary: ArcSwap<Summary>,
    /// Never older than the summary.
    past: Mutex<Past>,
    /// `None` if the driver has withdrawn it for a batch.
    view: ArcSwapOption<View>,
    /// Whether there was a reader since the last call of [`Self::take_was_read`].
    was_read: AtomicBool,
    driver: mpsc::Sender<DriverInput>,
}

impl Published {
    pub(crate) fn new(view: View, driver: mpsc::Sender<DriverInput>) -> Arc<Self> {
        Arc::new(Self {
            summary: ArcSwap::new(Arc::clone(&view.summary)),
            past: Mutex::default(),
            view: ArcSwapOption::from_pointee(view),
            was_read: AtomicBool::new(false),
            driver,
        })
    }

    pub(crate) fn summary(&self) -> Arc<Summary> {
        self.summary.load_full()
    }

    fn past(&self) -> MutexGuard<'_, Past> {
        self.past.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn lineage(&self) -> Lineage {
        let past = self.past();
        Lineage::new(&past.foundings, past.applied)
    }

    pub(crate) fn foundings(&self) -> Arc<Vec<Founding>> {
        Arc::clone(&self.past().foundings)
    }

    pub(crate) fn removed_members(&self) -> Arc<BTreeSet<u64>> {
        Arc::clone(&self.past().removed)
    }

    /// Returns the users and roles if this revision is not the published one.
    pub(crate) fn auth_if_changed(&self, revision: u64) -> Option<Arc<Auth>> {
        let summary = self.summary.load();
        (summary.auth.revision != revision).then(|| Arc::clone(&summary.auth))
    }

    /// Returns the summary only if some user has a rate. Each request asks for this.
    pub(crate) fn summary_with_rates(&self) -> Option<Arc<Summary>> {
        let summary = self.summary.load();
        (!summary.limits.users.is_empty()).then(|| Arc::clone(&summary))
    }

    /// Index of the last event in the published state.
    pub(crate) fn index(&self) -> u64 {
        self.summary.load().index
    }

    /// Returns the published state. If the driver has withdrawn it, waits until the current batch
    /// is applied.
    ///
    /// # Errors
    /// The member is stopping or loads a large snapshot, or the queue of the driver is full.
    pub(crate) async fn view(&self) -> Result<Arc<View>, BackendError> {
        match self.try_view() {
            Some(view) => Ok(view),
            None => self.ask_driver()?.await.unwrap_or(Err(BackendError::Stopped)),
        }
    }

    /// Like [`Self::view`], but the future keeps no state alive if nobody polls it.
    pub(crate) async fn view_when_polled(&self) -> Result<Arc<View>, BackendError> {
        loop {
            if let Some(view) = self.try_view() {
                return Ok(view);
            }
            let answer = self.ask_driver()?;
            let published = async { answer.await.unwrap_or(Err(BackendError::Stopped)).map(drop) };
            match tokio::runtime::Handle::try_current() {
                Ok(runtime) => runtime.spawn(published).await.unwrap_or(Err(BackendError::Stopped))?,
                Err(_) => published.await?,
            }
        }
    }

    /// [`Self::view`] for threads outside of a runtime.
    pub(crate) fn blocking_view(&self) -> Result<Arc<View>, BackendError> {
        match self.try_view() {
            Some(view) => Ok(view),
            None => self.ask_driver()?.blocking_recv().unwrap_or(Err(BackendError::Stopped)),
        }
    }

    /// Returns `None` while the state is withdrawn.
    pub(crate) fn try_view(&self) -> Option<Arc<View>> {
        // Stores only if needed, so that readers on several processors do not compete for the cache
        // line.
        if !self.was_read.load(Ordering::Relaxed) {
            self.was_read.store(true, Ordering::Relaxed);
        }
        self.view.load_full()
    }

    fn ask_driver(&self) -> Result<oneshot::Receiver<Result<Arc<View>, BackendError>>, BackendError> {
        let (reply, answer) = oneshot::channel();
        match self.driver.try_send(DriverInput::ReadView { reply }) {
            Ok(()) => Ok(answer),
            Err(TrySendError::Full(_)) => Err(BackendError::Overloaded),
            Err(TrySendError::Closed(_)) => Err(BackendError::Stopped),
        }
    }

    /// For the driver: returns whether there was a reader since the last call.
    pub(crate) fn take_was_read(&self) -> bool {
        self.was_read.load(Ordering::Relaxed) && self.was_read.swap(false, Ordering::Relaxed)
    }

    /// For the driver: publishes the lineage and the removed members of a state, before the state itself.
    pub(crate) fn set_past(&self, state: &State) {
        *self.past() = Past {
            foundings: Arc::clone(&state.foundings),
            applied: state.applied,
            removed: Arc::clone(&state.removed),
        };
    }

    /// For the driver: publishes a state and its summary.
    pub(crate) fn publish(&self, view: Arc<View>) {
        let summary = Arc::clone(&view.summary);
        // Stores the state first, so that it is never older than the summary.
        self.view.store(Some(view));
        self.summary.store(summary);
    }

    /// For the driver: withdraws the state until the next [`Self::publish`]. The higher `replaced_bytes`
    /// end the listings and backups that still read it.
    pub(crate) fn withdraw(&self, replaced_bytes: u64) {
        self.view.store(None);
        self.summary.store(Arc::new(Summary { replaced_bytes, ..Summary::clone(&self.summary.load()) }));
    }

    /// For the driver: replaces the state, but not the summary.
    pub(crate) fn set_view(&self, view: Option<Arc<View>>) {
        self.view.store(view);
    }
}
