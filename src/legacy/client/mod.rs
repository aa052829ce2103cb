//! The first HTTP client of the v2 API. New programs use [`crate::Client`].

mod error;

pub use crate::v2_client::{
    ApiError, Condition, DeleteOptions, GetOptions, Member, Node, Response, SetOptions,
    TracedRequest as Outgoing, Version, WatchOptions,
};
pub use error::{EndpointError, Error, FailureKind};

use crate::v2_client as current;
use futures_util::{Stream, TryStreamExt as _};
use std::time::Duration;

/// A client of one cluster. Clones share their connections and the current endpoint. TTLs are in seconds.
///
/// If the future of a call is dropped, its change may still be applied.
#[derive(Clone, Debug)]
pub struct Client(current::Client);

/// Defines methods that differ from those of the current client only in the type of their error.
macro_rules! forward {
    ($($(#[$doc:meta])* fn $name:ident($($argument:ident: $type:ty),*) -> $output:ty;)*) => {$(
        $(#[$doc])*
        pub async fn $name(&self, $($argument: $type),*) -> Result<$output, Error> {
            self.0.$name($($argument),*).await.map_err(Error::of)
        }
    )*};
}

impl Client {
    /// Creates a client of the cluster with these endpoints.
    pub fn new<S: AsRef<str>>(endpoints: impl IntoIterator<Item = S>) -> Result<Self, Error> {
        Self::builder().build(endpoints)
    }

    /// Returns a builder, which can change the settings of the client.
    pub fn builder() -> ClientBuilder {
        ClientBuilder::default()
    }

    /// The endpoints, in order.
    pub fn endpoints(&self) -> Vec<String> {
        self.0.endpoints()
    }

    forward! {
        /// Reads a key or lists a directory.
        fn get(key: &str, options: &GetOptions) -> Response;
        /// Writes a key if the conditions in `options` are met.
        fn set(key: &str, value: impl AsRef<[u8]>, options: &SetOptions) -> Response;
        /// Creates a key. Fails with error 105 if it exists.
        fn create(key: &str, value: impl AsRef<[u8]>, ttl: Option<u64>) -> Response;
        /// Creates a key in a directory, with the index as its name.
        fn create_in_order(dir: &str, value: impl AsRef<[u8]>, ttl: Option<u64>) -> Response;
        /// Writes an existing key.
        fn update(key: &str, value: impl AsRef<[u8]>, ttl: Option<u64>) -> Response;
        /// Writes a key if the condition is met, and fails with error 101 otherwise.
        fn compare_and_swap(
            key: &str, value: impl AsRef<[u8]>, condition: &Condition, ttl: Option<u64>
        ) -> Response;
        /// Creates a directory. Fails with error 105 if the key exists.
        fn mkdir(key: &str, ttl: Option<u64>) -> Response;
        /// Deletes a key or a directory.
        fn delete(key: &str, options: &DeleteOptions) -> Response;
        /// Deletes a key if the condition is met, and fails with error 101 otherwise.
        fn compare_and_delete(key: &str, condition: &Condition) -> Response;
        /// Waits for one event, without a timeout.
        fn watch(key: &str, options: &WatchOptions) -> Response;
        /// Lists the members of the cluster.
        fn members() -> Vec<Member>;
        /// Returns the leader.
        fn leader() -> Member;
        /// Adds a member with these peer URLs.
        fn member_add(peer_urls: &[String]) -> Member;
        /// Removes the member with this ID (hexadecimal).
        fn member_remove(id: &str) -> ();
        /// Changes the peer URLs of a member.
        fn member_update(id: &str, peer_urls: &[String]) -> ();
        /// Asks the cluster to promote a learner when it has caught up.
        fn member_promote(id: &str) -> ();
        /// Returns the client URLs of the members.
        fn machines() -> Vec<String>;
        /// Returns the version of the server that responds first.
        fn version() -> Version;
        /// Returns whether the member at this endpoint is healthy.
        fn health(endpoint: &str) -> bool;
        /// Replaces the endpoints by the client URLs that the members have announced.
        fn sync() -> ();
    }

    /// Returns a watcher, which receives all events in order.
    pub fn watcher(&self, key: &str, options: &WatchOptions) -> Watcher {
        Watcher(self.0.watcher(key, options))
    }

    /// Returns the events of a watcher as a stream, which ends after the first error.
    pub fn watch_stream(
        &self,
        key: &str,
        options: &WatchOptions,
    ) -> impl Stream<Item = Result<Response, Error>> + Send + use<> {
        let first = if options.after_index == 0 { 0 } else { options.after_index.saturating_add(1) };
        self.0.events_from(key, options.recursive, first).map_err(Error::of)
    }
}

/// Receives the events of a key. Created by [`Client::watcher`].
#[derive(Debug)]
pub struct Watcher(current::Watcher);

impl Watcher {
    /// Waits for the next event. No event is lost if the future is dropped.
    pub async fn next(&mut self) -> Result<Response, Error> {
        self.0.next().await.map_err(Error::of)
    }
}

/// Settings of a [`Client`].
#[derive(Clone, Debug, Default)]
pub struct ClientBuilder(current::ClientBuilder);

impl ClientBuilder {
    /// Limits the time until one endpoint starts to respond. `None` means no limit.
    #[must_use]
    pub fn timeout(self, timeout: impl Into<Option<Duration>>) -> Self {
        Self(self.0.timeout(timeout))
    }

    /// Limits the time of a call at all endpoints. `None` means no limit.
    #[must_use]
    pub fn total_timeout(self, timeout: impl Into<Option<Duration>>) -> Self {
        Self(self.0.total_timeout(timeout))
    }

    /// Replaces `/v2/keys` in the URLs of keys. A discovery service has an empty prefix.
    #[must_use]
    pub fn keys_prefix(self, prefix: impl Into<String>) -> Self {
        Self(self.0.keys_prefix(&prefix.into()))
    }

    /// Trusts only these CA certificates (PEM).
    #[must_use]
    pub fn ca_pem(self, pem: impl Into<Vec<u8>>) -> Self {
        Self(self.0.ca_pem(pem))
    }

    /// Sends a certificate to https servers. `pem` contains it and its key.
    #[must_use]
    pub fn identity_pem(self, pem: impl Into<Vec<u8>>) -> Self {
        Self(self.0.identity_pem(pem.into(), ""))
    }

    /// Sends these credentials with HTTP basic authentication.
    #[must_use]
    pub fn credentials(self, user: impl Into<String>, password: impl Into<String>) -> Self {
        Self(self.0.credentials(user, password))
    }

    /// Calls this function before each request is sent.
    #[must_use]
    pub fn trace(self, trace: impl Fn(&Outgoing<'_>) + Send + Sync + 'static) -> Self {
        Self(self.0.trace(trace))
    }

    /// Creates a client of the cluster with these endpoints.
    pub fn build<S: AsRef<str>>(self, endpoints: impl IntoIterator<Item = S>) -> Result<Client, Error> {
        self.0.build(endpoints).map(Client).map_err(Error::of)
    }
}
