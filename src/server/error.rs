//! Errors of the start of a member, and of its departure.

use super::config::ConfigError;
use crate::discovery::DiscoveryError;
use crate::member::ServerError;
use crate::storage::StorageError;
use crate::text::setting::{Audience, Remedy, Setting};
use crate::tls::TlsError;
use std::error::Error;
use std::{fmt, io};

/// The reason why a member cannot start. Each message is one line with the problem and a solution.
///
/// The messages name the fields of [`Config`](super::config::Config) and the methods of
/// [`Client`](crate::Client). The binary `quorate` prints its flags and commands instead.
#[derive(Debug)]
#[non_exhaustive]
pub enum StartError {
    /// The configuration is invalid.
    Config(ConfigError),
    /// The TLS files cannot be used.
    Tls(TlsError),
    /// The data directory cannot be used.
    Storage(StorageError),
    /// Discovery of the other members failed.
    Discovery(DiscoveryError),
    /// The DNS could not be asked for the members.
    Dns(String),
    /// The member cannot listen on an address.
    Listen {
        /// Host and port.
        address: String,
        /// `clients` or `peers`.
        what: &'static str,
        /// The error of the system.
        source: io::Error,
    },
    /// The state differs from the state of the other members.
    Diverged {
        /// The data directory.
        path: String,
        /// The log index at which the difference was found.
        index: String,
    },
    /// Files in the data directory are damaged.
    Damaged(String),
    /// The backup cannot be restored.
    Backup(String),
    /// A newer version of Quorate wrote the data directory.
    Newer(String),
    /// The running cluster does not know this member.
    NotAdded {
        /// The name of this member.
        name: String,
        /// Its peer URLs.
        urls: String,
    },
    /// This member has no data, and the one with this peer URL belongs to an etcd.
    AmongEtcds(String),
    /// No member of the running cluster answered.
    NoAnswer(String),
    /// The cluster has reached its limit of members.
    Full {
        /// The number of its members.
        members: usize,
    },
    /// The running cluster does not let this machine join.
    Refused(String),
    /// This member lost log entries that it acknowledged.
    Replaced {
        /// The id of this member.
        id: u64,
    },
    /// Another process uses a copy of the data directory.
    Copied {
        /// The id of this member.
        id: u64,
        /// The peer URL of the other process.
        url: String,
    },
    /// The member is a cluster of its own and has keys, but its settings lead to another cluster.
    OtherCluster(String),
    /// A thread could not be started.
    Thread(io::Error),
}

impl StartError {
    /// The message with flags and commands.
    pub(crate) fn for_operator(&self) -> String {
        self.message(Audience::Operator)
    }

    /// Adapts the reasons that the storage and other members have written.
    pub(super) fn reworded(mut self, audience: Audience) -> Self {
        match &mut self {
            Self::Storage(StorageError::Corrupt { reason, .. } | StorageError::Unusable { reason, .. }) => {
                *reason = Remedy::Rejoin.readdress(reason, audience);
            }
            Self::Refused(reason) => *reason = audience.reword(reason),
            _ => {}
        }
        self
    }

    pub(super) fn message(&self, audience: Audience) -> String {
        match self {
            Self::Config(error) => error.to_string(),
            Self::Tls(error) => error.to_string(),
            Self::Storage(error) => error.to_string(),
            Self::Discovery(error @ DiscoveryError::Unreachable { .. }) => format!(
                "{} If the service is gone, a new machine can still join a running cluster: also set {} to the peer address of a member",
                error.message(audience),
                audience.name(Setting::Peers)
            ),
            Self::Discovery(error) => error.message(audience),
            Self::Dns(reason) => {
                format!("cannot find the members with {}: {reason}", audience.name(Setting::DiscoverySrv))
            }
            Self::Listen { address, what, source } => {
                format!("cannot listen on {address} for {what}: {source}{}", advice(source, what, audience))
            }
            Self::Diverged { path, index } => format!(
                "a majority of the other members confirmed that the state in {path} differs from theirs at log index {index}: it \
                 must not be served. Remove this member from the cluster, keep the directory for a bug report, and let the \
                 member join again with an empty one. If this state is the right one after all, start the member once with \
                 {} {index}",
                audience.name(Setting::AcceptStateAt)
            ),
            Self::Damaged(reason) => format!(
                "the data directory is damaged: {reason}; move it away, and let the member join the cluster again"
            ),
            Self::Backup(reason) => format!("cannot restore the backup: {reason}"),
            Self::Newer(reason) => {
                format!("{reason}; start the version that wrote the data directory, or a newer one")
            }
            Self::NotAdded { name, urls } => {
                let command = format!("`quorate ctl member add {name} --peer-urls={urls}`");
                format!(
                    "the running cluster does not know a member at {urls}: add it with {}, then start this member again",
                    audience.choose(&*command, audience.add_member())
                )
            }
            Self::AmongEtcds(url) => format!(
                "this member has no data, but {url} belongs to an etcd, which Quorate cannot join. To swap a member, start it \
                 with the data directory of its etcd; check {} and its mount. To add or replace one, start etcd here \
                 first, or swap the others first",
                audience.name(Setting::DataDir)
            ),
            Self::NoAnswer(reason) => {
                format!("no member of the running cluster answers, so this member cannot join it: {reason}")
            }
            Self::Full { members } => format!(
                "the cluster is full with {members} members. Connect to it with `Client::new` instead of starting a member, or \
                 raise its limit with `quorate healing --max-members`"
            ),
            Self::Refused(reason) => format!("the running cluster refuses this machine: {reason}"),
            Self::Replaced { id } => crate::member::peers::participation::replaced_message(*id, audience),
            Self::Copied { id, url } => format!(
                "member {id:x} already runs at {url}, with a copy of this data directory, and both would vote. This directory \
                 may be the newer one, so keep it. To continue with it, stop the other process for good, and start this one \
                 again. To continue with the other, move this directory aside, and start with an empty one. This machine then \
                 joins with its token if the cluster heals itself, and otherwise after {}",
                audience.add_member()
            ),
            Self::OtherCluster(reason) => reason.clone(),
            Self::Thread(error) => format!("cannot start a thread: {error}"),
        }
    }
}

impl fmt::Display for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message(Audience::Program))
    }
}

impl Error for StartError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        match self {
            Self::Tls(error) => error.source(),
            Self::Storage(error) => error.source(),
            Self::Listen { source, .. } => Some(source),
            _ => None,
        }
    }
}

impl From<ConfigError> for StartError {
    fn from(error: ConfigError) -> Self {
        Self::Config(error)
    }
}

impl From<TlsError> for StartError {
    fn from(error: TlsError) -> Self {
        Self::Tls(error)
    }
}

impl From<StorageError> for StartError {
    fn from(error: StorageError) -> Self {
        Self::Storage(error)
    }
}

impl From<DiscoveryError> for StartError {
    fn from(error: DiscoveryError) -> Self {
        Self::Discovery(error)
    }
}

/// The reason why [`Server::leave`](super::Server::leave) has failed. The member has stopped anyway.
#[derive(Clone, Debug, thiserror::Error)]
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
fn advice(source: &io::Error, what: &str, audience: Audience) -> String {
    let settings = match what {
        "clients" => [Setting::Addr, Setting::ListenClientUrls],
        _ => [Setting::PeerAddr, Setting::ListenPeerUrls],
    };
    let settings = settings.map(|setting| audience.name(setting)).join(" or ");
    match source.kind() {
        io::ErrorKind::AddrInUse => {
            format!("; another process uses it: stop that process, or choose another address with {settings}")
        }
        io::ErrorKind::AddrNotAvailable => {
            format!("; this machine does not have this address: choose another with {settings}")
        }
        io::ErrorKind::PermissionDenied => {
            format!("; ports below 1024 need a privilege: choose another with {settings}")
        }
        _ => String::new(),
    }
}
