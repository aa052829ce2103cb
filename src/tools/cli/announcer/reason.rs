//! The key that says why a service is down.

use super::{Entry as _, Registry};
use tokio::time::Instant;

/// Stores the reason of one service. Errors are texts for the user.
pub(crate) trait Reason {
    /// Writes or renews the reason. Returns when to call this again.
    async fn keep(&mut self, value: &str) -> Result<Instant, String>;

    /// Deletes the reason of this process. After an error, it expires by itself.
    async fn release(&mut self);

    /// Like [`Self::release`], but also deletes a reason that a killed announcer has left.
    async fn delete(&mut self);
}

/// A [`Reason`] in one key of one API.
pub(crate) struct ReasonKey<'a, R: Registry> {
    pub(super) registry: &'a R,
    pub(super) key: String,
    /// With its value.
    own: Option<(R::Entry, String)>,
}

impl<'a, R: Registry> ReasonKey<'a, R> {
    pub(crate) fn new(registry: &'a R, key: String) -> Self {
        Self { registry, key, own: None }
    }

    /// Whether this process may have written the key.
    pub(crate) fn is_own(&self) -> bool {
        self.own.is_some()
    }
}

impl<R: Registry> Reason for ReasonKey<'_, R> {
    async fn keep(&mut self, value: &str) -> Result<Instant, String> {
        self.own.take_if(|(_, old)| old != value);
        let (entry, _) =
            self.own.get_or_insert_with(|| (self.registry.entry(&self.key, value), value.to_owned()));
        entry.keep().await.map_err(|error| format!("cannot store the reason in {}: {error}", self.key))
    }

    async fn release(&mut self) {
        if let Some((mut entry, _)) = self.own.take() {
            _ = entry.release().await;
        }
    }

    async fn delete(&mut self) {
        if self.is_own() {
            self.release().await;
        } else {
            _ = self.registry.delete(&self.key, None).await;
        }
    }
}
