//! What a discovery token says about its cluster, and how the leader keeps that true.

use std::collections::BTreeMap;

/// Ends the URL that stands for a key. RFC 2606 reserves the domain, so no machine can have this address.
const KEY_URL_END: &str = ".invalid:1";

/// Names the key with this fingerprint in the registration of a cluster. Every discovery service stores a URL.
///
/// Members that have begun alone can have the same cluster ID and the same address, so only their keys tell them apart.
#[must_use]
pub fn key_url(fingerprint: u64) -> String {
    format!("http://{fingerprint:016x}{KEY_URL_END}")
}

/// Whether a registered URL stands for a key instead of an address.
#[must_use]
pub fn is_key_url(url: &str) -> bool {
    url.ends_with(KEY_URL_END)
}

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
    /// The peer URLs of its members, if it has registered them. An only member adds its [`key_url`].
    pub present_urls: Option<Vec<String>>,
}

impl TokenOwner {
    /// The URLs at which members may answer. Those of the founders matter only until the cluster registers.
    #[must_use]
    pub fn peer_urls(&self) -> Vec<String> {
        let of_founders = || self.founders.values().flat_map(|(_, urls)| urls.clone()).collect();
        let mut urls = self.present_urls.clone().unwrap_or_else(of_founders);
        urls.retain(|url| !is_key_url(url));
        urls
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
    /// The URLs at which members of `cluster` may answer.
    #[must_use]
    pub fn urls_of(&self, cluster: u64) -> Vec<String> {
        match self {
            Self::Owned(owner) if owner.id == cluster => owner.peer_urls(),
            _ => Vec::new(),
        }
    }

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

/// To whom a token belongs, for the only member of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Holder {
    /// It is unused.
    Nobody,
    /// It belongs to this very data directory.
    Own {
        /// The number of voters that the token asks for.
        size: u32,
    },
    /// It belongs to another cluster, or the service does not know it.
    Other,
}

impl Token {
    /// Judges a token of this `size` for the only member of `cluster`, whose key has this fingerprint.
    #[must_use]
    pub fn holder(&self, size: u32, cluster: u64, key: u64) -> Holder {
        let names_key =
            |owner: &TokenOwner| owner.present_urls.iter().flatten().any(|url| *url == key_url(key));
        match self {
            Self::Open => Holder::Nobody,
            Self::Owned(owner) if owner.id == cluster && (names_key(owner) || !owner.founders.is_empty()) => {
                Holder::Own { size }
            }
            Self::Owned(_) | Self::Missing(_) => Holder::Other,
        }
    }
}

#[cfg(test)]
#[test]
fn only_a_key_or_a_place_among_the_founders_grants_a_token() {
    let owned = |id, is_founded: bool, urls: &str| {
        let founders = is_founded.then(|| (1, Default::default())).into_iter().collect();
        Token::Owned(TokenOwner {
            id,
            founders,
            present_urls: Some(urls.split(' ').map(str::to_owned).collect()),
        })
    };
    let [own, twin] = [1, 2].map(|key| format!("address {}", key_url(key)));
    let Token::Owned(owner) = owned(7, false, &own) else { unreachable!() };
    assert_eq!(owner.peer_urls(), ["address"], "nobody calls a key");
    for (token, holder) in [
        (Token::Open, Holder::Nobody),
        (Token::Missing(String::new()), Holder::Other),
        (owned(7, false, &own), Holder::Own { size: 3 }),
        (owned(7, true, "earlier"), Holder::Own { size: 3 }),
        (owned(8, false, &own), Holder::Other),
        (owned(8, true, &own), Holder::Other),
        (owned(7, false, "address"), Holder::Other),
        (owned(7, false, &twin), Holder::Other),
    ] {
        assert_eq!(token.holder(3, 7, 1), holder, "{token:?}");
    }
}
