//! What a discovery token says about its cluster, and how the leader keeps that true.

use std::collections::BTreeMap;

/// The state of a token at its service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Token {
    /// The service does not know the token. The text says so to an operator.
    Missing(String),
    /// The token still lacks founders.
    Open,
    /// The token belongs to a cluster.
    Owned(TokenOwner),
}

/// The cluster to which a token belongs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenOwner {
    /// The id of the cluster.
    pub id: u64,
    /// The names and peer URLs of its founders, by id. Empty if the cluster has claimed an open token.
    pub founders: BTreeMap<u64, (String, Vec<String>)>,
    /// The peer URLs of its members, if it has registered them.
    pub present_urls: Option<Vec<String>>,
}

impl TokenOwner {
    /// The URLs at which members may answer. Those of the founders matter only until the cluster registers.
    #[must_use]
    pub fn peer_urls(&self) -> Vec<String> {
        let of_founders = || self.founders.values().flat_map(|(_, urls)| urls.clone()).collect();
        self.present_urls.clone().unwrap_or_else(of_founders)
    }
}

/// What the leader must write, so that its token leads to the present members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Claim {
    /// Nothing.
    Holds,
    /// The registration of the cluster, and only then the size. With the size first, others could begin to found.
    Restore,
    /// The registration of the cluster. Founders that wait at an open token then join the cluster instead.
    Register,
    /// New URLs in that registration.
    Update,
    /// Nothing helps, because the token belongs to another cluster.
    Lost,
}

impl Token {
    /// Compares the token with a cluster and the peer URLs of its members.
    #[must_use]
    pub fn claim(&self, cluster: u64, peer_urls: &[String]) -> Claim {
        match self {
            Self::Missing(_) => Claim::Restore,
            Self::Owned(owner) if owner.id != cluster => Claim::Lost,
            Self::Open | Self::Owned(TokenOwner { present_urls: None, .. }) => Claim::Register,
            Self::Owned(TokenOwner { present_urls: Some(urls), .. }) if urls == peer_urls => Claim::Holds,
            Self::Owned(_) => Claim::Update,
        }
    }
}
