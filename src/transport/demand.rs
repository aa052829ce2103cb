//! Decides whether a connection to a peer is wanted: always, or only while there are messages for it.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// An optional connection is closed after this time without a message.
const IDLE_MAX: Duration = Duration::from_secs(5);

/// Until when the connection is wanted; `None` for always.
pub(super) struct Demand(watch::Sender<Option<Instant>>);

impl Demand {
    pub(super) fn new(is_optional: bool) -> Self {
        Self(watch::Sender::new(is_optional.then(Instant::now)))
    }

    pub(super) fn is_optional(&self) -> bool {
        self.0.borrow().is_some()
    }

    pub(super) fn set_optional(&self, is_optional: bool) {
        if self.is_optional() != is_optional {
            self.0.send_replace(is_optional.then(|| Instant::now() + IDLE_MAX));
        }
    }

    pub(super) fn on_message(&self) {
        self.0.send_if_modified(|until| {
            until.as_mut().map(|until| *until = Instant::now() + IDLE_MAX).is_some()
        });
    }

    /// Returns when a connection is wanted.
    pub(super) async fn wanted(&self) {
        // This value keeps the sender, so there are no errors.
        _ = self.0.subscribe().wait_for(|until| until.is_none_or(|until| until > Instant::now())).await;
    }

    /// Returns when no connection is wanted.
    pub(super) async fn unwanted(&self) {
        let mut changes = self.0.subscribe();
        loop {
            let until = *changes.borrow_and_update();
            match until {
                None => _ = changes.changed().await,
                Some(until) if timeout_at(until, changes.changed()).await.is_err() => return,
                Some(_) => {}
            }
        }
    }
}
