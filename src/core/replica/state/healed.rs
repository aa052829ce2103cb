//! Describes a change that self-healing has made, for the log of a member.

use crate::proto::command::{Change, ChangeKind, HealingReason};
use crate::replica::state::members::Changed;
use std::fmt;

/// A change that self-healing has made. It displays what has happened, and why.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Healed {
    /// The member whose role has changed.
    pub member: u64,
    /// Its name.
    pub name: String,
    /// The kind of the change.
    pub kind: ChangeKind,
    /// Its reason.
    pub reason: HealingReason,
}

impl Healed {
    /// Describes an applied change, unless it was refused or a client has asked for it.
    pub(crate) fn of(change: &Change, changed: &Changed) -> Option<Self> {
        let (member, info) = changed.result.as_ref().ok().filter(|_| change.reason != 0)?;
        Some(Self { member: *member, name: info.name.clone(), kind: change.kind(), reason: change.reason() })
    }
}

impl fmt::Display for Healed {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_promotion = self.kind == ChangeKind::Vote;
        let what = match self.kind {
            ChangeKind::Vote => "a standby got a vote",
            ChangeKind::Demote => "a voter became a standby",
            _ => "a standby was dropped",
        };
        let why = match self.reason {
            HealingReason::Stops | HealingReason::Leaves if is_promotion => "a voter stops",
            HealingReason::Declines if is_promotion => "a voter declines to vote",
            HealingReason::Silent if is_promotion => "a voter was silent too often",
            HealingReason::LowSpace if is_promotion => "the disk of a voter is nearly full",
            HealingReason::Zones if self.kind == ChangeKind::Drop => {
                "a machine of a missing zone needed its place"
            }
            HealingReason::Silent => {
                "it was silent or stored nothing for the vote delay, or was silent too often"
            }
            HealingReason::Stops => "it stops",
            HealingReason::Leaves => "it leaves the cluster",
            HealingReason::Declines => "it declines to vote",
            HealingReason::LowSpace => "its disk is nearly full",
            HealingReason::Zones => "one zone had too many of the votes",
            HealingReason::TooFewVoters => "the cluster had too few voters",
            HealingReason::TooManyVoters => "the cluster had too many voters",
            HealingReason::Expired => "it was silent for the remove delay",
            HealingReason::Superseded => "it was silent, and another member has its name or address",
            HealingReason::Full => "it was silent, and the cluster was full",
            HealingReason::Unspecified => "the leader has decided so",
        };
        write!(out, "{what}, because {why}")
    }
}
