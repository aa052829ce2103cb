//! Errors of discovery. Most messages contain a remedy.

use crate::text::setting::{Audience, Setting};
use std::fmt;
use std::time::Duration;

/// An error that prevents a member from joining through discovery. Retrying does not help, because
/// `discovery::join` has already retried after temporary errors.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DiscoveryError {
    /// The discovery URL is invalid.
    BadUrl {
        /// The URL.
        url: String,
        /// The problem.
        reason: String,
    },
    /// The service did not return a usable response in time.
    Unreachable {
        /// The discovery URL.
        url: String,
        /// The time since the first attempt.
        waited: Duration,
        /// The last error.
        reason: String,
    },
    /// The response is not one of the v2 keys API.
    BadEndpoint {
        /// The requested URL.
        url: String,
        /// The status and the beginning of the body.
        answer: String,
    },
    /// The token does not exist.
    SizeMissing {
        /// The discovery URL.
        url: String,
    },
    /// The settings for a service with the v3 API are invalid.
    BadSettings {
        /// The problem.
        reason: String,
    },
    /// The token does not exist at a service with the v3 API.
    TokenMissing {
        /// The endpoints and the directory of the token.
        url: String,
    },
    /// The size of the cluster is not a positive number.
    SizeBad {
        /// The discovery URL.
        url: String,
        /// The value of the size key.
        size: String,
    },
    /// Other members have taken all places.
    Full {
        /// The discovery URL.
        url: String,
        /// The size of the cluster.
        size: usize,
        /// The registered members, as `name=url`.
        holders: Vec<String>,
    },
    /// This member's ID is registered with another value.
    DuplicateId {
        /// The ID.
        id: u64,
        /// The registered value.
        theirs: String,
        /// The value that this member would register.
        ours: String,
    },
    /// Another member has the same name.
    DuplicateName {
        /// The name.
        name: String,
        /// This member's ID.
        id: u64,
        /// The value that this member registers.
        ours: String,
        /// The key of the other member.
        their_id: String,
        /// The value of the other member.
        theirs: String,
    },
    /// Another member has a peer URL of this member, which has not registered.
    DuplicateUrl {
        /// The common URL.
        peer_url: String,
        /// The value of the other member.
        theirs: String,
        /// The value that this member would register.
        ours: String,
    },
    /// Two registrations have a name or a URL in common.
    Collision {
        /// The discovery URL.
        url: String,
        /// The value of one registration.
        first: String,
        /// The value of the other registration.
        second: String,
        /// The common name or URL.
        what: String,
    },
    /// The value of a registration is invalid.
    BadRegistration {
        /// The key.
        key: String,
        /// The value.
        value: String,
        /// The problem.
        reason: String,
    },
    /// The service rejected a request.
    Refused {
        /// The requested URL.
        url: String,
        /// The error that the service returned.
        reason: String,
    },
}

impl DiscoveryError {
    pub(crate) fn message(&self, audience: Audience) -> String {
        let peers = audience.name(Setting::Peers);
        match self {
            Self::BadUrl { url, reason } => format!("discovery: bad discovery URL {url:?}: {reason}"),
            Self::Unreachable { url, waited, reason } => format!(
                "discovery: no answer from {url} within {} s: {reason}; is the URL right, and the service up?",
                waited.as_secs()
            ),
            Self::BadEndpoint { url, answer } => format!(
                "discovery: bad discovery endpoint: {url} returned {answer}, which is no response of the etcd v2 keys API; \
                 check the URL and its token"
            ),
            Self::SizeMissing { url } => format!(
                "discovery: size key not found: the token of {url} does not exist; check the URL. If its cluster runs, do not \
                 create the token: the leader restores it, and {peers} finds the members meanwhile. etcd's public service \
                 drops a token for good after 12 hours: then keep {peers}, or give all machines a token of your own service. \
                 For a new cluster, get a token with {} at a running member",
                audience.choose("`curl http://HOST:4001/new?size=N`", "`Client::new_discovery_url`")
            ),
            Self::BadSettings { reason } => format!("discovery: {reason}"),
            // Only flags can choose a service with the v3 API.
            Self::TokenMissing { url } => format!(
                "discovery: size key not found: {url} does not exist; check -discovery-token. If its cluster runs, do not create \
                 the token: the leader restores it, and {peers} finds the members meanwhile. For a new cluster, create it with \
                 `quorate ctl put /_etcd/registry/TOKEN/_config/size N` at the service"
            ),
            Self::SizeBad { url, size } => format!(
                "discovery: size key is bad: {url}/_config/size is {size:?}, it must be a positive number"
            ),
            Self::Full { url, size, holders } => format!(
                "discovery: cluster is full: all {size} places of {url} are taken, by {}; \
                 add this member with {} and start it with {}, or use a new \
                 discovery URL for a new cluster",
                holders.join(", "),
                audience.add_member(),
                audience.join()
            ),
            Self::DuplicateId { id, theirs, ours } => format!(
                "discovery: found duplicate id {id:x}: it is registered as {theirs:?}, but this member is {ours:?}; \
                 start this member with the registered name and peer URLs, or use a new discovery URL. If its data \
                 directory is a copy, move it away"
            ),
            Self::DuplicateName { name, id, ours, their_id, theirs } => format!(
                "discovery: found duplicate name {name:?}: {theirs:?} is registered as {their_id}, and this member is \
                 {ours:?} ({id:x}); give each member a unique {}. If that was this machine, start it with its earlier \
                 address and data directory, or give all machines a new token",
                audience.name(Setting::Name)
            ),
            Self::DuplicateUrl { peer_url, theirs, ours } => format!(
                "discovery: {peer_url} belongs to {theirs:?}, and this member is {ours:?}; correct its {}. If that \
                 machine has left the address, give all machines a new token",
                audience.name(Setting::InitialAdvertisePeerUrls)
            ),
            Self::Collision { url, first, second, what } => format!(
                "discovery: registrations {first:?} and {second:?} at {url} have {what} in common; use a new discovery URL"
            ),
            Self::BadRegistration { key, value, reason } => {
                format!("discovery: invalid registration {key} = {value:?}: {reason}")
            }
            Self::Refused { url, reason } => format!("discovery: {url} refused: {reason}"),
        }
    }
}

impl fmt::Display for DiscoveryError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message(Audience::Program))
    }
}
