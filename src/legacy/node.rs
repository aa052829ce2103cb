//! Starts and stops a member.

use super::backend::Handle;
use super::config::Config;
use crate::error::{ConfigError, DiscoveryError, StorageError};
use crate::server::{self, Server};
use std::io;

/// A running member. See [`Server`].
#[derive(Debug)]
pub struct Node(Server);

impl Node {
    /// Starts a member. See [`Server::start`].
    ///
    /// # Cancel safety
    /// As for the same call of [`crate::Server`].
    pub async fn start(config: Config) -> Result<Self, StartError> {
        Server::start(config.into()).await.map(Self).map_err(StartError::of)
    }

    /// Returns a handle for requests to this member.
    pub fn handle(&self) -> Handle {
        Handle(self.0.handle())
    }

    /// Waits until the member accepts writes.
    ///
    /// # Cancel safety
    /// As for the same call of [`crate::Server`].
    pub async fn ready(&self) -> Result<(), String> {
        self.0.ready().await.map_err(|error| error.to_string())
    }

    /// Waits until the member has stopped.
    ///
    /// # Cancel safety
    /// As for the same call of [`crate::Server`].
    pub async fn ended(&self) -> Result<(), String> {
        self.0.ended().await.map_err(|error| error.to_string())
    }

    /// Stops the member. See [`Server::shutdown`].
    ///
    /// # Cancel safety
    /// As for the same call of [`crate::Server`].
    pub async fn shutdown(self) -> Result<(), String> {
        self.0.shutdown().await.map_err(|error| error.to_string())
    }
}

/// Why a member cannot start. [`crate::StartError`] describes the variants.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "see `crate::StartError`")]
pub enum StartError {
    /// The configuration is invalid, or the reason has no variant here.
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Discovery(#[from] DiscoveryError),
    #[error("cannot listen on {address} for {what}: {source}")]
    Listen { address: String, what: &'static str, source: io::Error },
    /// Never returned, because a member can be renamed.
    #[error("the data directory {path} belongs to the member {found:?}, not to {name:?}")]
    OtherMember { path: String, found: String, name: String },
    /// Never returned, because a member with data ignores the initial cluster.
    #[error("the data directory {path} belongs to the cluster of {found}, not of {asked}")]
    OtherCluster { path: String, found: String, asked: String },
    #[error("{}", server::StartError::Diverged { path: path.clone(), index: index.clone() })]
    Diverged { path: String, index: String },
    #[error("{}", server::StartError::Damaged(.0.clone()))]
    Damaged(String),
    #[error("{}", server::StartError::NotAdded { name: name.clone(), urls: urls.clone() })]
    NotAdded { name: String, urls: String },
    #[error("{}", server::StartError::NoAnswer(.0.clone()))]
    NoAnswer(String),
    /// See [`Replaced`](crate::StartError::Replaced). `by` is always 0.
    #[error("{}", server::StartError::Replaced { id: *id })]
    Wiped { id: u64, by: u64 },
    #[error("cannot start a thread: {0}")]
    Thread(io::Error),
}

impl StartError {
    fn of(error: server::StartError) -> Self {
        use server::StartError as Current;
        match error {
            Current::Storage(error) => Self::Storage(error),
            Current::Discovery(error) => Self::Discovery(error),
            Current::Listen { address, what, source } => Self::Listen { address, what, source },
            Current::Diverged { path, index } => Self::Diverged { path, index },
            Current::Damaged(what) => Self::Damaged(what),
            Current::NotAdded { name, urls } => Self::NotAdded { name, urls },
            Current::NoAnswer(reason) => Self::NoAnswer(reason),
            Current::Replaced { id } => Self::Wiped { id, by: 0 },
            Current::Thread(error) => Self::Thread(error),
            // Not `Damaged`, after which a program may delete the directory.
            other => Self::Config(ConfigError(other.to_string())),
        }
    }
}
