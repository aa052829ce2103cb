//! The announcer's keys in the v2 API.

use super::reason::{Reason, ReasonKey};
use super::{Entry, Registry};
use crate::embed::{Client, Error, Registration, Watch};
use crate::v2_client::{self, DeleteOptions, GetOptions};
use std::time::Duration;
use tokio::time::Instant;

pub(crate) struct V2Keys {
    http: v2_client::Client,
    client: Client,
    ttl: Duration,
}

impl V2Keys {
    pub(crate) fn new(http: v2_client::Client, ttl: Duration) -> Self {
        Self { client: Client::over_http(http.clone()), http, ttl }
    }
}

impl Registry for V2Keys {
    type Entry = Refreshed;

    fn entry(&self, key: &str, value: &str) -> Refreshed {
        let registration = Registration::new(self.client.clone(), key.to_owned(), value.to_owned(), self.ttl);
        Refreshed { client: self.client.clone(), registration, changes: None }
    }

    async fn delete(&self, key: &str, value: Option<&str>) -> Result<(), String> {
        let deleted = match self.client.get(key).await {
            Ok(node) if value.is_none_or(|value| node.value == value) => {
                self.client.delete(key).if_index(node.modified_index).await.map(drop)
            }
            // A user who may only write cannot know whose key it is.
            Ok(_) | Err(Error::PermissionDenied(_)) => Ok(()),
            Err(error) => Err(error),
        };
        match deleted {
            Ok(()) | Err(Error::NotFound(_) | Error::IsDirectory(_) | Error::NotADirectory(_)) => Ok(()),
            Err(error) => Err(error.to_string()),
        }
    }
}

pub(crate) struct Refreshed {
    client: Client,
    registration: Registration,
    /// It stays open between the refreshes, because each new watch needs a connection.
    changes: Option<Watch>,
}

impl Entry for Refreshed {
    async fn keep(&mut self) -> Result<Instant, String> {
        self.registration.register().await.map_err(|error| error.to_string())
    }

    fn replaced(&self) -> Option<&[u8]> {
        self.registration.replaced.as_deref().map(str::as_bytes)
    }

    async fn removed(&mut self) {
        if let (None, Some(index)) = (&self.changes, self.registration.modified_index()) {
            self.changes = self.client.watch(self.registration.key()).exact().after(index).await.ok();
        }
        while let Some(changes) = &mut self.changes {
            match changes.next().await {
                Some(Ok(event)) if event.is_removal() => return,
                Some(Ok(_)) => {}
                _ => self.changes = None,
            }
        }
        std::future::pending::<()>().await;
    }

    async fn release(&mut self) -> Result<(), String> {
        self.changes = None;
        self.registration.deregister().await.map_err(|error| error.to_string())
    }
}

/// The reason for `DIR/LEAF` in `DIR/_down/LEAF`. If v2 creates that key, no list of `DIR` shows it, in either API.
pub(crate) struct HiddenReason<'a> {
    stored: ReasonKey<'a, V2Keys>,
    directory: String,
}

impl<'a> HiddenReason<'a> {
    pub(crate) fn new(keys: &'a V2Keys, service_key: &str) -> Self {
        let (parent, leaf) = service_key.rsplit_once('/').unwrap_or(("", service_key));
        let directory = format!("{parent}/_down");
        Self { stored: ReasonKey::new(keys, format!("{directory}/{leaf}")), directory }
    }

    /// Whether the cluster serves the v2 API, and that API can have this key.
    #[cfg(feature = "v3")]
    pub(crate) async fn is_possible(&self) -> Result<bool, String> {
        use crate::store::{ErrorCode, Key};
        let key = &self.stored.key;
        if Key::parse(key.as_bytes()).as_bytes() != key.as_bytes() {
            return Ok(false);
        }
        match self
            .stored
            .registry
            .http
            .get(key, &GetOptions { quorum: Some(false), ..GetOptions::default() })
            .await
        {
            Err(v2_client::Error::Api(error)) => Ok(error.code != ErrorCode::NotDir.number()),
            Ok(_) | Err(v2_client::Error::Refused { .. }) => Ok(true),
            Err(v2_client::Error::InvalidResponse { .. }) => Ok(false),
            Err(error) => Err(format!("cannot store the reason in {key}: {error}")),
        }
    }

    /// An empty directory would keep `rmdir` from removing its parent, which looks empty.
    async fn remove_empty_directory(&self) {
        let http = &self.stored.registry.http;
        let found = http.get(&self.directory, &GetOptions::default()).await;
        if found.is_ok_and(|found| found.node.dir && found.node.nodes.is_empty()) {
            // This fails if another announcer has just stored a reason.
            _ = http.delete(&self.directory, &DeleteOptions { dir: true, ..DeleteOptions::default() }).await;
        }
    }
}

impl Reason for HiddenReason<'_> {
    async fn keep(&mut self, value: &str) -> Result<Instant, String> {
        self.stored.keep(value).await
    }

    async fn release(&mut self) {
        if self.stored.is_own() {
            self.delete().await;
        }
    }

    async fn delete(&mut self) {
        self.stored.delete().await;
        self.remove_empty_directory().await;
    }
}
