//! A key that this process has written and keeps alive.

use super::client::Client;
use super::error::Error;
use super::operations::{Condition, Write};
use super::release::release;
use super::types::Node;
use crate::backoff::Backoff;
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout_at};

/// Why a lease has ended.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Lost {
    /// Another process may own the key already.
    #[error("it has expired or was deleted")]
    Gone,
    /// No other process gets the key before [`Lease::valid_until`]. Contains the last error.
    #[error("it could not be refreshed in time: {0}")]
    Unreachable(String),
}

/// A key with a time to live that belongs to this process.
///
/// This process recognizes its key even if a renewal was applied without a response: each owner creates
/// the key anew, with another `created_index`, and somebody who only updates it changes the value.
#[derive(Clone, Debug)]
pub(crate) struct Lease {
    client: Client,
    key: String,
    ttl: Duration,
    value: String,
    created_index: u64,
    /// The index of the last renewal that was confirmed.
    pub(super) modified_index: u64,
    /// When the last write that was confirmed was sent.
    renewed: Instant,
}

impl Lease {
    /// Takes over a key that this process has written with this time to live. The request was sent at
    /// `sent`.
    pub(crate) fn new(client: Client, node: Node, ttl: Duration, sent: Instant) -> Self {
        let Node { key, value, created_index, modified_index, .. } = node;
        Self { client, key, ttl, value, created_index, modified_index, renewed: sent }
    }

    pub(crate) fn key(&self) -> &str {
        &self.key
    }

    /// Time between two renewals. Two can fail before the key expires.
    pub(crate) fn interval(&self) -> Duration {
        self.ttl / 3
    }

    /// When to call [`Lease::renew`] again. This is in the past if the last response took long.
    pub(crate) fn next_renewal(&self) -> Instant {
        self.renewed + self.interval()
    }

    pub(crate) fn created_index(&self) -> u64 {
        self.created_index
    }

    /// The key exists at least until this time, unless somebody deletes it.
    pub(crate) fn valid_until(&self) -> Instant {
        self.renewed + self.ttl
    }

    /// Renews the key until it is lost.
    pub(crate) async fn keep(&mut self) -> Lost {
        loop {
            if let Err(lost) = self.renew_when_due().await {
                return lost;
            }
        }
    }

    /// Watches the key until the next renewal is due, and renews it.
    pub(super) async fn renew_when_due(&mut self) -> Result<(), Lost> {
        match self.client.next_change(&self.key, self.modified_index, self.next_renewal()).await {
            Some(event) if event.is_removal() => Err(Lost::Gone),
            // After any other change, the renewal finds out who owns the key.
            _ => self.renew_in_time().await,
        }
    }

    /// Renews the key if that is overdue. Call this before the work starts: after a late response,
    /// another process may own the key.
    pub(crate) async fn confirm(&mut self) -> Result<(), Lost> {
        if Instant::now() < self.next_renewal() { Ok(()) } else { self.renew_in_time().await }
    }

    /// Repeats a renewal until a third of the TTL is left, in which the owner can stop its work.
    async fn renew_in_time(&mut self) -> Result<(), Lost> {
        let give_up = self.valid_until() - self.interval();
        let mut reason = "no response".to_owned();
        let mut backoff = Backoff::SHORT;
        while Instant::now() < give_up {
            match timeout_at(give_up, self.renew()).await {
                // The process may have been suspended while the response arrived.
                Ok(Ok(())) if Instant::now() < self.valid_until() - self.interval() => return Ok(()),
                Ok(Err(Error::NotFound(_) | Error::IsDirectory(_) | Error::NotADirectory(_))) => {
                    return Err(Lost::Gone);
                }
                Ok(Err(error)) => reason = error.to_string(),
                Ok(Ok(())) | Err(_) => break,
            }
            sleep_until(give_up.min(backoff.next_attempt(give_up))).await;
        }
        Err(Lost::Unreachable(reason))
    }

    /// Renews the time to live. Watchers do not see this.
    ///
    /// # Errors
    /// [`Error::NotFound`] if the key does not exist or belongs to another process.
    pub(crate) async fn renew(&mut self) -> Result<(), Error> {
        match self.write().await {
            Err(Error::CompareFailed(_)) => {
                self.modified_index = self.find().await?;
                self.write().await
            }
            renewed => renewed,
        }
    }

    async fn write(&mut self) -> Result<(), Error> {
        let sent = Instant::now();
        let condition = Condition::Index(self.modified_index);
        let write = Write { key: self.key.clone(), value: None, ttl: Some(self.ttl), condition };
        self.modified_index = self.client.write(write).await?.modified_index;
        self.renewed = sent;
        Ok(())
    }

    /// Returns the index of the last change, if the key still belongs to this process.
    async fn find(&self) -> Result<u64, Error> {
        let node = self.client.get(&self.key).await?;
        if node.created_index == self.created_index && node.value == self.value {
            return Ok(node.modified_index);
        }
        Err(Error::NotFound(format!("{} of this process", self.key)))
    }

    /// Like [`Self::release`]. After an outage, a task deletes the key; see [`release`].
    pub(super) async fn give_up(self) -> Result<(), Error> {
        let (member, ttl) = (self.client.local(), self.ttl);
        let attempt = move || {
            let lease = self.clone();
            async move { lease.release().await }
        };
        release(member, ttl, attempt).await
    }

    /// Deletes the key, unless it belongs to another process.
    pub(crate) async fn release(&self) -> Result<(), Error> {
        let deleted = match self.client.delete(&self.key).if_index(self.modified_index).await {
            Err(Error::CompareFailed(_)) => match self.find().await {
                Ok(modified_index) => self.client.delete(&self.key).if_index(modified_index).await,
                Err(error) => Err(error),
            },
            deleted => deleted,
        };
        match deleted {
            Ok(_) | Err(Error::NotFound(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }
}
