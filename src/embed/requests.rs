//! Requests for keys. Each is a builder that sends the request when it is awaited.

use super::awaited::send_when_awaited;
use super::client::{Client, Connection};
use super::error::Error;
use super::operations::{Condition, Depth, Lookup, Read, TTL_MAX, Write};
use super::types::{Listing, Node};
use super::{local, remote};
use std::time::Duration;

impl Client {
    /// Reads a key. The result contains every write that was confirmed before.
    ///
    /// Fails with [`Error::NotFound`] if the key does not exist, and with [`Error::IsDirectory`] if it
    /// is a directory.
    pub fn get(&self, key: impl Into<String>) -> Get {
        Get { client: self.clone(), key: key.into(), stale: false }
    }

    /// Lists the keys and directories in a directory.
    ///
    /// Fails with [`Error::NotFound`] if the directory does not exist.
    pub fn list(&self, dir: impl Into<String>) -> List {
        List { client: self.clone(), dir: dir.into(), recursive: false, stale: false }
    }

    /// Writes a key, and creates the directories above it.
    ///
    /// The key expires after [`Set::ttl`]. Without it, a previous time to live is removed.
    pub fn set(&self, key: impl Into<String>, value: impl Into<String>) -> Set {
        let write =
            Write { key: key.into(), value: Some(value.into()), ttl: None, condition: Condition::None };
        Set { client: self.clone(), write }
    }

    /// Writes a key that does not exist yet. Fails with [`Error::AlreadyExists`] otherwise.
    pub fn create(&self, key: impl Into<String>, value: impl Into<String>) -> Set {
        self.set(key, value).with_condition(Condition::Absent)
    }

    /// Writes a key that exists. Fails with [`Error::NotFound`] otherwise.
    pub fn update(&self, key: impl Into<String>, value: impl Into<String>) -> Set {
        self.set(key, value).with_condition(Condition::Present)
    }

    /// Deletes a key, and returns it as it was before.
    ///
    /// Fails with [`Error::NotFound`] if the key does not exist, and with [`Error::IsDirectory`] for a
    /// directory, unless [`Delete::recursive`] is set.
    pub fn delete(&self, key: impl Into<String>) -> Delete {
        Delete { client: self.clone(), key: key.into(), recursive: false, condition: Condition::None }
    }
}

/// A request that reads a key. Created by [`Client::get`].
///
/// # Cancel safety
/// Dropping the future has no effect on the cluster.
#[derive(Clone, Debug)]
#[must_use = "the request is sent when it is awaited"]
pub struct Get {
    client: Client,
    key: String,
    stale: bool,
}

impl Get {
    /// Reads the state of one member, which may be old. This also works without a quorum.
    pub fn allow_stale(mut self) -> Self {
        self.stale = true;
        self
    }

    async fn send(self) -> Result<Node, Error> {
        let Read { node, .. } = self.client.read(&self.key, self.stale, Depth::Node).await?;
        if node.dir { Err(Error::IsDirectory(node.key)) } else { Ok(node) }
    }
}

/// A request that lists a directory. Created by [`Client::list`].
///
/// # Cancel safety
/// Dropping the future has no effect on the cluster.
#[derive(Clone, Debug)]
#[must_use = "the request is sent when it is awaited"]
pub struct List {
    client: Client,
    dir: String,
    recursive: bool,
    stale: bool,
}

impl List {
    /// Includes everything below the directory.
    pub fn recursive(mut self) -> Self {
        self.recursive = true;
        self
    }

    /// Reads the state of one member, which may be old. This also works without a quorum.
    pub fn allow_stale(mut self) -> Self {
        self.stale = true;
        self
    }

    async fn send(self) -> Result<Listing, Error> {
        let depth = if self.recursive { Depth::Descendants } else { Depth::Children };
        let Read { node, nodes, index } = self.client.read(&self.dir, self.stale, depth).await?;
        if node.dir { Ok(Listing { nodes, index }) } else { Err(Error::NotADirectory(node.key)) }
    }
}

/// A request that writes a key. Created by [`Client::set`], [`Client::create`] and [`Client::update`].
///
/// # Cancel safety
/// If the future is dropped, the change may still be applied, as after [`Error::MaybeApplied`].
#[derive(Clone, Debug)]
#[must_use = "the request is sent when it is awaited"]
pub struct Set {
    client: Client,
    write: Write,
}

impl Set {
    /// Deletes the key after this time, unless it is written again. Over HTTP, the time is rounded up
    /// to whole seconds. At most 200 years are used.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.write.ttl = Some(ttl.min(TTL_MAX));
        self
    }

    /// Compare-and-swap: writes only if this is the `modified_index` of the key, so nobody has changed
    /// it since it was read. Fails with [`Error::CompareFailed`] otherwise.
    ///
    /// ```
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let dir = tempfile::tempdir()?;
    /// # let config = quorate::Config::new("n1", dir.path());
    /// # let config = config.client_url(("127.0.0.1", 0)).peer_url(("127.0.0.1", 0));
    /// # let server = quorate::Server::start(config).await?;
    /// # let client = server.client();
    /// let seen = client.set("/count", "1").await?;
    /// client.set("/count", "2").if_index(seen.modified_index).await?;
    ///
    /// let late = client.set("/count", "3").if_index(seen.modified_index).await;
    /// assert!(matches!(late, Err(quorate::Error::CompareFailed(_))));
    /// # Ok(())
    /// # }
    /// ```
    #[doc(alias = "compare_and_swap")]
    pub fn if_index(self, modified_index: u64) -> Self {
        self.with_condition(Condition::Index(modified_index))
    }

    /// Compare-and-swap: writes only if this is the current value. Fails with
    /// [`Error::CompareFailed`] otherwise. The value cannot be empty.
    #[doc(alias = "compare_and_swap")]
    pub fn if_value(self, value: impl Into<String>) -> Self {
        self.with_condition(Condition::Value(value.into()))
    }

    fn with_condition(mut self, condition: Condition) -> Self {
        self.write.condition = condition;
        self
    }

    async fn send(self) -> Result<Node, Error> {
        self.client.write(self.write).await
    }
}

/// A request that deletes a key. Created by [`Client::delete`].
///
/// # Cancel safety
/// If the future is dropped, the change may still be applied, as after [`Error::MaybeApplied`].
#[derive(Clone, Debug)]
#[must_use = "the request is sent when it is awaited"]
pub struct Delete {
    client: Client,
    key: String,
    recursive: bool,
    condition: Condition,
}

impl Delete {
    /// Also deletes a directory and everything below it.
    pub fn recursive(mut self) -> Self {
        self.recursive = true;
        self
    }

    /// Deletes only if this is the `modified_index` of the key. Fails with [`Error::CompareFailed`]
    /// otherwise. Does not work for directories.
    #[doc(alias = "compare_and_delete")]
    pub fn if_index(mut self, modified_index: u64) -> Self {
        self.condition = Condition::Index(modified_index);
        self
    }

    /// Deletes only if this is the current value. Fails with [`Error::CompareFailed`] otherwise. The
    /// value cannot be empty.
    #[doc(alias = "compare_and_delete")]
    pub fn if_value(mut self, value: impl Into<String>) -> Self {
        self.condition = Condition::Value(value.into());
        self
    }

    async fn send(self) -> Result<Node, Error> {
        self.condition.check()?;
        match self.client.connection() {
            Connection::Member(member) => {
                local::delete(&member.serving()?.handle, &self.key, self.recursive, self.condition).await
            }
            Connection::Http(client) => {
                remote::delete(client, &self.key, self.recursive, self.condition).await
            }
        }
    }
}

send_when_awaited!(Get => Node, List => Listing, Set => Node, Delete => Node);

impl Client {
    pub(super) async fn read(&self, key: &str, stale: bool, depth: Depth) -> Result<Read, Error> {
        match self.look_up(key, stale, depth).await? {
            Lookup::Found(read) => Ok(read),
            Lookup::Missing { reason, .. } => Err(reason),
        }
    }

    /// Reads the newest index with a quorum. The user needs permission to read `key`.
    pub(super) async fn current_index(&self, key: &str) -> Result<u64, Error> {
        let (Lookup::Found(Read { index, .. }) | Lookup::Missing { index, .. }) =
            self.look_up(key, false, Depth::Node).await?;
        Ok(index)
    }

    pub(super) async fn look_up(&self, key: &str, stale: bool, depth: Depth) -> Result<Lookup, Error> {
        match self.connection() {
            Connection::Member(member) => local::read(&member.serving()?.handle, key, stale, depth).await,
            Connection::Http(client) => remote::read(client, key, stale, depth).await,
        }
    }

    pub(super) async fn write(&self, write: Write) -> Result<Node, Error> {
        write.condition.check()?;
        match self.connection() {
            Connection::Member(member) => local::write(&*member.serving()?, write).await,
            Connection::Http(client) => remote::write(client, write).await,
        }
    }
}
