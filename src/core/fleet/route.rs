//! Where a forwarder passes its clients. Plain data.

use std::time::Duration;

/// How a forwarder can pass its clients to one member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ClientPath {
    /// Each client goes to one of these client URLs, which has its scheme.
    Direct(Vec<String>),
    /// Clients without TLS go through a tunnel, which the cluster secret secures.
    Tunnel {
        /// Where the tunnel ends.
        peer_urls: Vec<String>,
        /// The client URLs for the other clients. There may be none.
        tls_urls: Vec<String>,
    },
    /// The member takes no new connections from this machine.
    #[default]
    Unusable,
}

impl ClientPath {
    /// The path to these client URLs, which is unusable if there are none.
    #[must_use]
    pub fn direct(urls: Vec<String>) -> Self {
        if urls.is_empty() { Self::Unusable } else { Self::Direct(urls) }
    }

    /// Whether the path takes new connections.
    #[must_use]
    pub fn is_usable(&self) -> bool {
        *self != Self::Unusable
    }

    /// All URLs to which a connection may lead.
    #[must_use]
    pub fn urls(&self) -> Vec<String> {
        match self {
            Self::Direct(urls) => urls.clone(),
            Self::Tunnel { peer_urls, tls_urls } => [&tls_urls[..], peer_urls].concat(),
            Self::Unusable => Vec::new(),
        }
    }
}

/// The member to which a forwarder passes its clients.
///
/// An address proves nothing, because another program may get it at any time. But if the member answers after a
/// connection to its client port was opened, that connection cannot lead to a successor at the address.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Route {
    /// Changes with the member. The connections of earlier routes must be closed.
    pub number: u64,
    /// For new connections. It is also unusable while there is no member.
    pub path: ClientPath,
    /// When the machine sent the last question that the member has answered.
    pub proved_at: Duration,
    /// Whether the member was healthy then.
    pub is_well: bool,
}

impl Route {
    /// Whether a connection may carry data. It was opened at `opened_at`, on the route with this `number`.
    #[must_use]
    pub fn covers(&self, number: u64, opened_at: Duration) -> bool {
        self.number == number && self.proved_at >= opened_at
    }
}
