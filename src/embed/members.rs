//! Requests about the members of the cluster.

use super::client::{Client, Connection};
use super::error::Error;
use super::{local, remote};
use crate::frontend::{check_peer_urls, parse_cluster_size};
use crate::member::Member;
use crate::replica::MemberChange;

impl Client {
    /// Returns the members of the cluster.
    ///
    /// # Cancel safety
    /// Dropping the future has no effect on the cluster.
    pub async fn members(&self) -> Result<Vec<Member>, Error> {
        match self.connection() {
            Connection::Member(member) => Ok(local::members(&member.serving()?.handle)),
            Connection::Http(client) => remote::members(client).await,
        }
    }

    /// Returns the leader. Fails with [`Error::NoQuorum`] if there is none.
    ///
    /// # Cancel safety
    /// Dropping the future has no effect on the cluster.
    pub async fn leader(&self) -> Result<Member, Error> {
        match self.connection() {
            Connection::Member(member) => local::leader(&member.serving()?.handle),
            Connection::Http(client) => remote::leader(client).await,
        }
    }

    /// Adds a member with these peer URLs. Start it afterwards, with
    /// [`Config::join`](crate::Config::join).
    ///
    /// Fails with [`Error::NoQuorum`] if the running members would no longer be a quorum.
    ///
    /// # Cancel safety
    /// If the future is dropped, the change may still be applied, as after [`Error::MaybeApplied`].
    pub async fn add_member<S: Into<String>>(
        &self,
        peer_urls: impl IntoIterator<Item = S>,
    ) -> Result<Member, Error> {
        let peer_urls: Vec<String> = peer_urls.into_iter().map(Into::into).collect();
        match self.connection() {
            Connection::Member(member) => local::add_member(&member.serving()?.handle, peer_urls).await,
            Connection::Http(client) => remote::add_member(client, &peer_urls).await,
        }
    }

    /// Lets a standby vote as soon as it has caught up. A standby is a member that has joined with a
    /// discovery token after the cluster was complete. The v2 API of an etcd has no such request.
    ///
    /// # Cancel safety
    /// If the future is dropped, the change may still be applied, as after [`Error::MaybeApplied`].
    pub async fn promote_member(&self, id: u64) -> Result<(), Error> {
        match self.connection() {
            Connection::Member(member) => {
                local::change_members(&member.serving()?.handle, MemberChange::Promote { id }).await.map(drop)
            }
            Connection::Http(client) => remote::promote_member(client, id).await,
        }
    }

    /// Returns a URL for [`Config::discovery`](crate::Config::discovery()), at which `size` members of
    /// another, new cluster find each other. Keep it secret. It expires if it is not used for a day.
    ///
    /// # Cancel safety
    /// If the future is dropped, an unused token may remain until it expires.
    pub async fn new_discovery_url(&self, size: u32) -> Result<String, Error> {
        parse_cluster_size(&size.to_string()).map_err(Error::Invalid)?;
        match self.connection() {
            Connection::Member(member) => local::new_discovery_url(&*member.serving()?, size).await,
            Connection::Http(client) => remote::new_discovery_url(client, size).await,
        }
    }

    /// Removes a member for good. It cannot return with its old data.
    ///
    /// # Cancel safety
    /// If the future is dropped, the change may still be applied, as after [`Error::MaybeApplied`].
    pub async fn remove_member(&self, id: u64) -> Result<(), Error> {
        match self.connection() {
            Connection::Member(member) => {
                local::change_members(&member.serving()?.handle, MemberChange::Remove { id }).await.map(drop)
            }
            Connection::Http(client) => remote::remove_member(client, id).await,
        }
    }

    /// Changes the peer URLs of a member. Do this before the member moves to a new address.
    ///
    /// # Cancel safety
    /// If the future is dropped, the change may still be applied, as after [`Error::MaybeApplied`].
    pub async fn update_member<S: Into<String>>(
        &self,
        id: u64,
        peer_urls: impl IntoIterator<Item = S>,
    ) -> Result<(), Error> {
        let peer_urls: Vec<String> = peer_urls.into_iter().map(Into::into).collect();
        match self.connection() {
            Connection::Member(member) => {
                let peer_urls = check_peer_urls(peer_urls).map_err(Error::Invalid)?;
                local::change_members(&member.serving()?.handle, MemberChange::Update { id, peer_urls })
                    .await
                    .map(drop)
            }
            Connection::Http(client) => remote::update_member(client, id, &peer_urls).await,
        }
    }

    /// Lets the cluster use the features that all its members support, like `etcdctl upgrade finish`.
    ///
    /// Call this when all members run the new version of Quorate. Afterwards, no member can go back to
    /// the old one. Returns `false` if the upgrade stays open, because some members are older than others.
    /// The call is idempotent. An etcd responds with [`Error::Invalid`].
    ///
    /// # Cancel safety
    /// If the future is dropped, the change may still be applied, as after [`Error::MaybeApplied`].
    pub async fn finish_upgrade(&self) -> Result<bool, Error> {
        match self.connection() {
            Connection::Member(member) => local::finish_upgrade(&member.serving()?.handle).await,
            Connection::Http(client) => remote::finish_upgrade(client).await,
        }
    }
}
