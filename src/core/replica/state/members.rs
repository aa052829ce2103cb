//! The members of the cluster, and the changes that clients can request.

use crate::proto::command::{Description, HealingReason, HealingSettings, Newcomer, Presence};
use crate::proto::state::StandbyKind;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Maximum number of members. The leader needs a stream to each one.
pub const MEMBERS_MAX: usize = 64;

/// The properties of one member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberInfo {
    /// Empty until the member has announced it.
    pub name: String,
    /// URLs for other members.
    pub peer_urls: Vec<String>,
    /// URLs for clients; empty until the member has announced them.
    pub client_urls: Vec<String>,
    /// A standby stays a learner until it is promoted.
    pub standby: bool,
    /// Identifies the data directory that the member announced; 0 if it has not announced one.
    pub incarnation: u64,
    /// The newest command version that the member supports; 0 if it has not announced one.
    pub command_version: u32,
    /// What the member has said about itself, for self-healing.
    pub description: Description,
    /// Who decides about this member while it is a standby.
    pub standby_kind: StandbyKind,
}

impl MemberInfo {
    /// Whether self-healing may promote or drop this member.
    #[must_use]
    pub fn is_spare(&self) -> bool {
        self.standby && self.standby_kind == StandbyKind::Spare
    }

    /// Whether this is a standby that self-healing may choose as a voter.
    #[must_use]
    pub fn may_get_vote(&self) -> bool {
        self.is_spare() && !self.description.declines_vote
    }

    /// Why the member has said that it goes away, if it has.
    #[must_use]
    pub fn departure(&self) -> Option<HealingReason> {
        match self.description.presence() {
            Presence::Stopping => Some(HealingReason::Stops),
            Presence::Leaving => Some(HealingReason::Leaves),
            Presence::Running | Presence::Unknown => None,
        }
    }
}

/// Why messages of a member are refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refused {
    /// It was removed from the cluster.
    Removed,
    /// Its data directory is not the one that it announced, so entries that it acknowledged are
    /// lost.
    Replaced,
    /// It is not listed in this member's state, and no listed member reported it.
    Unknown,
    /// Its program is too old to read the cluster's log.
    Outdated,
}

/// Present and former members.
#[derive(Clone, Debug, Default)]
pub struct Roster {
    /// The members by id.
    pub members: Arc<BTreeMap<u64, MemberInfo>>,
    /// Ids of removed members.
    pub removed: Arc<BTreeSet<u64>>,
    /// Members that other listed members reported. They were added while this member was away.
    pub introduced: Arc<BTreeMap<u64, MemberInfo>>,
    /// The command version that a member must support to take part.
    pub command_version: u32,
    /// The recoveries that this member disputes. It names them in each call.
    pub disputed: Vec<u64>,
}

impl Roster {
    /// Checks whether messages of `member` are accepted. `incarnation` identifies its data
    /// directory; 0 if unknown. `command_version` is the newest version that it supports.
    ///
    /// Safety does not depend on this check: `raft` checks the term and log of the sender, and
    /// counts only members of its own configuration towards a quorum.
    ///
    /// # Errors
    /// The reason why messages are refused.
    pub fn admits(&self, member: u64, incarnation: u64, command_version: u32) -> Result<(), Refused> {
        match self.get(member) {
            Some(_) if command_version < self.command_version => Err(Refused::Outdated),
            Some(info) if info.incarnation != 0 && incarnation != info.incarnation => Err(Refused::Replaced),
            Some(_) => Ok(()),
            None if self.removed.contains(&member) => Err(Refused::Removed),
            None => Err(Refused::Unknown),
        }
    }

    /// Returns a member that is listed in the state or was reported by others.
    #[must_use]
    pub fn get(&self, member: u64) -> Option<&MemberInfo> {
        let introduced = || if self.removed.contains(&member) { None } else { self.introduced.get(&member) };
        self.members.get(&member).or_else(introduced)
    }
}

/// A membership change that a client requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberChange {
    /// Adds a member. It gets a vote when it has caught up, unless it is a standby.
    Add {
        /// Its id; see `server::ids`.
        id: u64,
        /// URLs for other members.
        peer_urls: Vec<String>,
        /// Whether it stays a learner until it is promoted.
        standby: bool,
    },
    /// Removes a member for good.
    Remove {
        /// The member.
        id: u64,
    },
    /// Changes the peer URLs of a member.
    Update {
        /// The member.
        id: u64,
        /// Its new URLs.
        peer_urls: Vec<String>,
    },
    /// Records the new peer URLs of a member that has proved its identity there. Unlike `Update`, it
    /// succeeds if another member is listed with one of them: two members may have exchanged addresses.
    Move {
        /// The member.
        id: u64,
        /// Its new URLs.
        peer_urls: Vec<String>,
    },
    /// Gives a standby a vote when it has caught up.
    Promote {
        /// The member.
        id: u64,
    },
    /// Adds a machine that knows the discovery token as a standby. Unlike `Add`, it succeeds if another
    /// member is listed with one of its URLs: that may be the former member of the same machine.
    Join {
        /// A new id, or that of a dropped member that returns.
        id: u64,
        /// URLs for other members.
        peer_urls: Vec<String>,
        /// What decides whether it may join.
        newcomer: Newcomer,
        /// Its zone. A full cluster has a place for a zone that it lacks.
        zone: String,
    },
    /// Records what a member says about itself.
    Describe {
        /// The member.
        id: u64,
        /// Its description.
        description: Description,
    },
    /// Changes the settings of self-healing.
    Configure {
        /// The member that has taken the request.
        id: u64,
        /// The settings that change.
        settings: HealingSettings,
        /// Whether settings that the cluster has already stay.
        only_if_unset: bool,
    },
}

impl MemberChange {
    /// Returns the changes for an operator's settings of self-healing. Each one must be applied before the next is sent.
    ///
    /// The member `id` would give the `first` settings to a cluster that is not configured yet.
    /// These go first, because they have no effect once an operator has changed any setting.
    pub fn configure(
        id: u64,
        settings: HealingSettings,
        is_configured: bool,
        first: Option<HealingSettings>,
    ) -> impl Iterator<Item = Self> {
        let first = first.filter(|_| !is_configured);
        let first = first.map(|settings| Self::Configure { id, settings, only_if_unset: true });
        first.into_iter().chain([Self::Configure { id, settings, only_if_unset: false }])
    }
}

/// Why a membership change was refused. The messages are etcd's, if etcd has one for this case.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// The id is in use, or was used by a removed member.
    #[error("membership: ID exists")]
    IdExists,
    /// Another member has one of these URLs.
    #[error("membership: peerURL exists")]
    UrlExists,
    /// There is no member with this id.
    #[error("membership: ID not found")]
    NotFound,
    /// The member with this id was removed from the cluster.
    #[error("membership: ID removed")]
    Removed,
    /// The maximum number of members is reached.
    #[error("membership: the cluster has {MEMBERS_MAX} members, which is the limit")]
    TooMany,
    /// The voters that are reachable and can vote would not be a quorum.
    #[error(
        "etcdserver: re-configuration failed due to not enough started members: only {reachable} of the \
         {voters} remaining voters are reachable and can vote"
    )]
    NoQuorum {
        /// The number of voters after the change.
        voters: u32,
        /// The number of them that the leader can reach and that can vote.
        reachable: u32,
    },
    /// The last voter cannot be removed.
    #[error("membership: the last voting member cannot be removed")]
    LastVoter,
    /// An operator has closed the cluster to newcomers.
    #[error("membership: the cluster is closed to newcomers")]
    Closed,
    /// The cluster has users, and the newcomer has only the token.
    #[error("membership: the cluster has users, so a newcomer needs a certificate for members")]
    NotCertified,
}

/// The result of a membership change.
#[derive(Clone, Debug)]
pub(crate) struct Changed {
    pub session: u64,
    pub number: u64,
    pub result: Result<(u64, MemberInfo), ChangeError>,
}
