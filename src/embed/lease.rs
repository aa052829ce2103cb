//! A key that this process has written and keeps alive.

use super::client::Client;
use super::error::Error;
use super::operations::{Condition, TTL_MAX, Write};
use super::release::release;
use super::types::Node;
use crate::net::backoff::Backoff;
use crate::system::boot_time::BootTime;
use std::time::Duration;
use tokio::time::sleep_until;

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

impl Lost {
    pub(crate) fn no_response() -> Self {
        Self::Unreachable("no response".to_owned())
    }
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
    renewed: BootTime,
    /// Time between two renewals.
    interval: Duration,
    /// See [`Self::keep_at_least`].
    minimum: Option<BootTime>,
}

impl Lease {
    /// Takes over a key that this process has written with this time to live. The request was sent at
    /// `sent`.
    pub(crate) fn new(client: Client, node: Node, ttl: Duration, sent: BootTime) -> Self {
        let Node { key, value, created_index, modified_index, .. } = node;
        Self {
            client,
            key,
            ttl,
            value,
            created_index,
            modified_index,
            renewed: sent,
            interval: ttl / 3,
            minimum: None,
        }
    }

    pub(crate) fn key(&self) -> &str {
        &self.key
    }

    pub(crate) fn ttl(&self) -> Duration {
        self.ttl
    }

    pub(crate) fn set_renewals_per_ttl(&mut self, count: u32) {
        self.interval = self.ttl / count;
    }

    /// Makes the key last for this time from now, even if it is released or this process dies.
    pub(crate) async fn keep_at_least(&mut self, time: Duration) -> Result<(), Lost> {
        self.minimum = Some(BootTime::now() + time.min(TTL_MAX));
        self.renew_in_time().await.inspect_err(|_| self.minimum = None)
    }

    fn minimum_left(&self) -> Duration {
        self.minimum.map_or(Duration::ZERO, BootTime::remaining)
    }

    /// When to call [`Lease::renew`] again. This is in the past if the last response took long.
    pub(crate) fn next_renewal(&self) -> BootTime {
        self.renewed + self.interval
    }

    pub(crate) fn created_index(&self) -> u64 {
        self.created_index
    }

    /// The key exists at least until this time, unless somebody deletes it.
    pub(crate) fn valid_until(&self) -> BootTime {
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
    pub(crate) async fn renew_when_due(&mut self) -> Result<(), Lost> {
        match self.client.next_change(&self.key, self.modified_index, self.next_renewal()).await {
            Some(event) if event.is_removal() => Err(Lost::Gone),
            // After any other change, the renewal finds out who owns the key.
            _ => self.renew_in_time().await,
        }
    }

    /// Renews the key if that is overdue. Call this before the work starts: after a late response,
    /// another process may own the key.
    pub(crate) async fn confirm(&mut self) -> Result<(), Lost> {
        if BootTime::now() < self.next_renewal() { Ok(()) } else { self.renew_in_time().await }
    }

    /// Repeats a renewal until a third of the TTL is left, in which the owner can stop its work.
    async fn renew_in_time(&mut self) -> Result<(), Lost> {
        let give_up = self.valid_until() - self.ttl / 3;
        let mut lost = Lost::no_response();
        let mut backoff = Backoff::SHORT;
        while BootTime::now() < give_up {
            match give_up.limit(Box::pin(self.renew())).await {
                // The process may have been suspended while the response arrived.
                Some(Ok(())) if BootTime::now() < self.valid_until() - self.ttl / 3 => return Ok(()),
                Some(Err(Error::NotFound(_) | Error::IsDirectory(_) | Error::NotADirectory(_))) => {
                    return Err(Lost::Gone);
                }
                Some(Err(error)) => lost = Lost::Unreachable(error.to_string()),
                Some(Ok(())) | None => break,
            }
            let give_up = give_up.to_instant();
            sleep_until(give_up.min(backoff.next_attempt(give_up))).await;
        }
        Err(lost)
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
        let sent = BootTime::now();
        let condition = Condition::Index(self.modified_index);
        let ttl = Some(self.ttl.max(self.minimum_left()));
        let write = Write { key: self.key.clone(), value: None, ttl, condition };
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

    /// Deletes the key, unless it belongs to another process. After [`Self::keep_at_least`], the key
    /// expires at that time instead.
    pub(crate) async fn release(&self) -> Result<(), Error> {
        let ttl = self.minimum_left();
        if !ttl.is_zero() {
            let mut rest = Self { ttl, ..self.clone() };
            return match Box::pin(rest.renew()).await {
                Err(Error::NotFound(_)) => Ok(()),
                shortened => shortened,
            };
        }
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
