//! The key of a service, for [`Client::keep_alive`] and `etcdctl announce`.

use super::client::Client;
use super::error::Error;
use super::lease::Lease;
use super::types::Node;
use crate::system::boot_time::BootTime;
use std::time::Duration;
use tokio::time::Instant;

/// A key that exists while a service runs.
///
/// Several instances can register the same key and value, for example while a service is replaced. All of
/// them renew the key, and the last one that has written it deletes it.
#[derive(Debug)]
pub(crate) struct Registration {
    client: Client,
    key: String,
    value: String,
    ttl: Duration,
    state: State,
    /// The value of another writer, if the latest [`Self::register`] has overwritten one.
    pub(crate) replaced: Option<String>,
}

#[derive(Debug)]
enum State {
    /// This instance has not written the key.
    Unregistered,
    /// A write has failed, but may have been applied.
    Uncertain,
    /// This instance has written the key.
    Owner(Lease),
    /// Another instance has written the same value.
    Shared(Lease),
}

impl Registration {
    pub(crate) fn new(client: Client, key: String, value: String, ttl: Duration) -> Self {
        Self { client, key, value, ttl, state: State::Unregistered, replaced: None }
    }

    pub(crate) fn key(&self) -> &str {
        &self.key
    }

    /// The index of the last write or renewal, while the key is registered.
    #[cfg(feature = "server")]
    pub(crate) fn modified_index(&self) -> Option<u64> {
        let (State::Owner(lease) | State::Shared(lease)) = &self.state else { return None };
        Some(lease.modified_index)
    }

    pub(crate) fn ttl(&self) -> Duration {
        self.ttl
    }

    /// Renews the key. Writes it if it does not exist or has another value. Returns when to call this again.
    pub(crate) async fn register(&mut self) -> Result<Instant, Error> {
        self.replaced = None;
        let mut other = None;
        if let State::Owner(lease) | State::Shared(lease) = &mut self.state {
            match lease.renew().await {
                Err(Error::NotFound(_)) => {}
                renewed => return renewed.map(|()| lease.next_renewal().to_instant()),
            }
            match self.read().await? {
                Some(node) if node.value == self.value => {
                    let mut lease = self.lease(node, BootTime::now());
                    let renewed = lease.renew().await;
                    let next = lease.next_renewal().to_instant();
                    self.state = State::Shared(lease);
                    return renewed.map(|()| next);
                }
                found => other = found.filter(|node| !node.dir).map(|node| node.value),
            }
        }
        self.state = State::Uncertain;
        let sent = BootTime::now();
        let node = self.client.set(&self.key, &self.value).ttl(self.ttl).await?;
        let lease = self.lease(node, sent);
        let next = lease.next_renewal().to_instant();
        (self.state, self.replaced) = (State::Owner(lease), other);
        Ok(next)
    }

    /// Deletes the key, unless another process has written it since.
    pub(crate) async fn deregister(&mut self) -> Result<(), Error> {
        if let State::Uncertain = self.state
            && let Some(node) = self.read().await?
            && node.value == self.value
        {
            self.state = State::Owner(self.lease(node, BootTime::now()));
        }
        if let State::Owner(lease) = &self.state {
            lease.release().await?;
        }
        self.state = State::Unregistered;
        Ok(())
    }

    /// Like [`Self::deregister`]. After an outage, a task deletes the key if this instance has certainly
    /// written it. Otherwise, the task could take the key of a later instance for its own.
    pub(super) async fn give_up(mut self) -> Result<(), Error> {
        match self.state {
            State::Owner(lease) => lease.give_up().await,
            _ => self.deregister().await,
        }
    }

    fn lease(&self, node: Node, sent: BootTime) -> Lease {
        Lease::new(self.client.clone(), node, self.ttl, sent)
    }

    async fn read(&self) -> Result<Option<Node>, Error> {
        match self.client.get(&self.key).await {
            Ok(node) => Ok(Some(node)),
            Err(Error::NotFound(_) | Error::IsDirectory(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }
}
