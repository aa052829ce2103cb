//! Errors of the start of a member, and of its departure.

use super::config::ConfigError;
use crate::discovery::DiscoveryError;
use crate::member::ServerError;
use crate::storage::StorageError;
use crate::tls::TlsError;
use std::io;

/// The reason why a member cannot start. Each message is one line with the problem and a solution.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The configuration is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The TLS files cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The data directory cannot be used.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// Discovery of the other members failed.
    #[error(transparent)]
    Discovery(#[from] DiscoveryError),
    /// The DNS could not be asked for the members.
    #[error("cannot find the members with -discovery-srv: {0}")]
    Dns(String),
    /// The member cannot listen on an address.
    #[error("cannot listen on {address} for {what}: {source}{}", advice(source, what))]
    Listen {
        /// Host and port.
        address: String,
        /// `clients` or `peers`.
        what: &'static str,
        /// The error of the system.
        source: io::Error,
    },
    /// The state differs from the state of the other members.
    #[error(
        "a majority of the other members confirmed that the state in {path} differs from theirs at log index {index}: it \
         must not be served. Remove this member from the cluster, keep the directory for a bug report, and let the \
         member join again with an empty one. If this state is the right one after all, start the member once with \
         -accept-state-at {index}"
    )]
    Diverged {
        /// The data directory.
        path: String,
        /// The log index at which the difference was found.
        index: String,
    },
    /// Files in the data directory are damaged.
    #[error("the data directory is damaged: {0}; move it away, and let the member join the cluster again")]
    Damaged(String),
    /// The backup cannot be restored.
    #[error("cannot restore the backup: {0}")]
    Backup(String),
    /// A newer version of the program wrote the data directory.
    #[error("{0}; start the version that wrote the data directory, or a newer one")]
    Newer(String),
    /// The running cluster does not know this member.
    #[error(
        "the running cluster does not know a member at {urls}: add it with `quorate ctl member add {name} --peer-urls={urls}`, then \
         start this member again"
    )]
    NotAdded {
        /// The name of this member.
        name: String,
        /// Its peer URLs.
        urls: String,
    },
    /// This member has no data, and the one with this peer URL belongs to an etcd.
    #[error(
        "this member has no data, but {0} belongs to an etcd, which Quorate cannot join. To swap a member, start it with \
         the data directory of its etcd; check --data-dir and its mount. To add or replace one, start etcd here first, \
         or swap the others first"
    )]
    AmongEtcds(String),
    /// No member of the running cluster answered.
    #[error("no member of the running cluster answers, so this member cannot join it: {0}")]
    NoAnswer(String),
    /// The cluster has as many members with data as it allows.
    #[error(
        "the cluster is full with {members} members. Connect to it with `Client::new` instead of starting a member, or \
         raise its limit with `quorate healing --max-members`"
    )]
    Full {
        /// The number of its members.
        members: usize,
    },
    /// The running cluster does not let this machine join.
    #[error("the running cluster refuses this machine: {0}")]
    Refused(String),
    /// This member lost log entries that it acknowledged.
    #[error("{}", crate::member::peers::participation::replaced_message(*id))]
    Replaced {
        /// The id of this member.
        id: u64,
    },
    /// Another process uses a copy of the data directory.
    #[error(
        "member {id:x} already runs at {url}, with a copy of this data directory. Stop one of the two: both would vote. \
         To add another member, use `quorate ctl member add`, and start it with an empty data directory"
    )]
    Copied {
        /// The id of this member.
        id: u64,
        /// The peer URL of the other process.
        url: String,
    },
    /// A thread could not be started.
    #[error("cannot start a thread: {0}")]
    Thread(io::Error),
}

/// The reason why [`Server::leave`](super::Server::leave) has failed. The member has stopped anyway.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LeaveError {
    /// An error had already stopped the member.
    #[error(transparent)]
    Stopped(#[from] ServerError),
    /// The cluster may still need this member. Keep its data directory.
    #[error("the member has stopped, but may still belong to its cluster: {0}")]
    StillMember(String),
}

/// Returns advice for an address that is not available.
fn advice(source: &io::Error, what: &str) -> String {
    let flag =
        if what == "clients" { "-addr or -listen-client-urls" } else { "-peer-addr or -listen-peer-urls" };
    match source.kind() {
        io::ErrorKind::AddrInUse => {
            format!("; another process uses it: stop that process, or choose another address with {flag}")
        }
        io::ErrorKind::AddrNotAvailable => {
            format!("; this machine does not have this address: choose another with {flag}")
        }
        io::ErrorKind::PermissionDenied => {
            format!("; ports below 1024 need a privilege: choose another with {flag}")
        }
        _ => String::new(),
    }
}
