//! Errors of discovery. Most messages contain a remedy.

use std::time::Duration;

/// An error that prevents a member from joining through discovery. Retrying does not help, because
/// `discovery::join` has already retried after temporary errors.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DiscoveryError {
    /// The discovery URL is invalid.
    #[error("discovery: bad discovery URL {url:?}: {reason}")]
    BadUrl {
        /// The URL.
        url: String,
        /// The problem.
        reason: String,
    },
    /// The service did not return a usable response in time.
    #[error(
        "discovery: no answer from {url} within {} s: {reason}; is the URL right, and the service up?",
        waited.as_secs()
    )]
    Unreachable {
        /// The discovery URL.
        url: String,
        /// The time since the first attempt.
        waited: Duration,
        /// The last error.
        reason: String,
    },
    /// The response is not one of the v2 keys API.
    #[error(
        "discovery: bad discovery endpoint: {url} returned {answer}, which is no response of the etcd v2 keys API; \
         check the URL and its token"
    )]
    BadEndpoint {
        /// The requested URL.
        url: String,
        /// The status and the beginning of the body.
        answer: String,
    },
    /// The token does not exist.
    #[error(
        "discovery: size key not found: the token of {url} does not exist; check the URL. If its cluster runs, do not \
         create the token: the leader restores it, and -peers finds the members meanwhile. For a new cluster, get a \
         token with `curl http://HOST:4001/new?size=N` at a running member"
    )]
    SizeMissing {
        /// The discovery URL.
        url: String,
    },
    /// The settings for a service with the v3 API are invalid.
    #[error("discovery: {reason}")]
    BadSettings {
        /// The problem.
        reason: String,
    },
    /// The token does not exist at a service with the v3 API.
    #[error(
        "discovery: size key not found: {url} does not exist; check -discovery-token. If its cluster runs, do not create \
         the token: the leader restores it, and -peers finds the members meanwhile. For a new cluster, create it with \
         `quorate ctl put /_etcd/registry/TOKEN/_config/size N` at the service"
    )]
    TokenMissing {
        /// The endpoints and the directory of the token.
        url: String,
    },
    /// The size of the cluster is not a positive number.
    #[error("discovery: size key is bad: {url}/_config/size is {size:?}, it must be a positive number")]
    SizeBad {
        /// The discovery URL.
        url: String,
        /// The value of the size key.
        size: String,
    },
    /// Other members have taken all slots.
    #[error(
        "discovery: cluster is full: all {size} slots of {url} are taken, by {}; \
         add this member with `quorate ctl member add` and start it with -initial-cluster-state existing, or use a new \
         discovery URL for a new cluster",
        holders.join(", ")
    )]
    Full {
        /// The discovery URL.
        url: String,
        /// The size of the cluster.
        size: usize,
        /// The registered members, as `name=url`.
        holders: Vec<String>,
    },
    /// This member's ID is registered with another value.
    #[error(
        "discovery: found duplicate id {id:x}: it is registered as {theirs:?}, but this member is {ours:?}; \
         start this member with the registered name and peer URLs, or use a new discovery URL"
    )]
    DuplicateId {
        /// The ID.
        id: u64,
        /// The registered value.
        theirs: String,
        /// The value that this member would register.
        ours: String,
    },
    /// Another member has the same name.
    #[error(
        "discovery: found duplicate name {name:?}: {theirs:?} is registered as {their_id}, and this member is \
         {ours:?} ({id:x}); give each member a unique -name, and if both are registered, use a new discovery URL"
    )]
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
    #[error(
        "discovery: {peer_url} belongs to {theirs:?}, and this member is {ours:?}; correct its \
         -initial-advertise-peer-urls"
    )]
    DuplicateUrl {
        /// The common URL.
        peer_url: String,
        /// The value of the other member.
        theirs: String,
        /// The value that this member would register.
        ours: String,
    },
    /// Two registrations have a name or a URL in common.
    #[error(
        "discovery: registrations {first:?} and {second:?} at {url} have {what} in common; use a new discovery URL"
    )]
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
    #[error("discovery: invalid registration {key} = {value:?}: {reason}")]
    BadRegistration {
        /// The key.
        key: String,
        /// The value.
        value: String,
        /// The problem.
        reason: String,
    },
    /// The service rejected a request.
    #[error("discovery: {url} refused: {reason}")]
    Refused {
        /// The requested URL.
        url: String,
        /// The error that the service returned.
        reason: String,
    },
}
