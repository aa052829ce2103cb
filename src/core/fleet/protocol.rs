//! The question of a machine on the peer port, and the answer of a member. Both travel as JSON.
//!
//! A repeated question changes nothing, because the machine chooses its id.

use crate::replica::{Lineage, MemberInfo, Safety};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The question of a machine that has no data, or that may have been dropped.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct JoinRequest {
    /// From the member, so that a question cannot be replayed later.
    pub challenge: String,
    /// Random, so that an earlier answer does not fit.
    pub nonce: u64,
    /// The id of the cluster, if the machine knows it.
    pub cluster: Option<u64>,
    /// The id that the machine has as a member, or wants.
    pub id: u64,
    /// The data directory of the machine; 0 if it has none.
    pub incarnation: u64,
    /// The name of the machine.
    pub name: String,
    /// Where the members reach it.
    pub peer_urls: Vec<String>,
    /// The newest command version of its program.
    pub command_version: u32,
    /// Whether it stays a standby.
    pub declines_vote: bool,
    /// If not, the machine only takes a place that waits for it.
    pub may_be_standby: bool,
    /// Empty if the machine names none.
    pub zone: String,
    /// The machine needs an entry for its probation, so the question goes into the log even if the cluster is full.
    pub needs_entry: bool,
    /// The machine only checks that the member is there. That answers at once, and admits nobody.
    pub only_checks: bool,
    /// The history of its data. Empty without data.
    pub lineage: Lineage,
    /// The machine leads a cluster, and looks for a second one.
    pub leads: bool,
    /// The machine is on its list of the founders, so it gets a place even in a full cluster.
    pub is_on_list: bool,
    /// The ID that a machine without data has if it is derived from its peer URLs.
    pub derived_id: u64,
}

/// The answer of a member.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct JoinAnswer {
    /// The id of the cluster.
    pub cluster: u64,
    /// Whether self-healing is on, as far as the member knows.
    pub heals: bool,
    /// The members that it lists.
    pub members: Vec<AnsweredMember>,
    /// Its decision.
    pub verdict: Verdict,
    /// The member would not pass a health check.
    pub is_unwell: bool,
    /// The cluster would probably admit the machine now.
    pub offers_place: bool,
    /// Whether forwarders may pass clients without TLS to its peer port.
    pub accepts_tunnels: bool,
    /// The last entry that the member has applied.
    pub applied: u64,
    /// The report of the leader for a probation. `None` if there is nothing to wait for.
    pub safety: Option<Safety>,
}

/// A member in an answer.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AnsweredMember {
    /// Its id.
    pub id: u64,
    /// Its name.
    pub name: String,
    /// Where other members reach it.
    pub peer_urls: Vec<String>,
    /// Empty if the member stops, or is silent.
    pub client_urls: Vec<String>,
    /// Whether it has announced a data directory.
    pub has_run: bool,
}

/// The decision of a member about a machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// The cluster lists the machine.
    Admitted {
        /// Its id there.
        id: u64,
    },
    /// The cluster has no place.
    Full {
        /// The machine may ask again after this time.
        sync_interval_ms: u64,
    },
    /// This member cannot decide now.
    Wait {
        /// Why not.
        reason: String,
    },
    /// The cluster has users, and the token alone is not enough.
    NotCertified,
    /// The cluster lists this member with another data directory, and only an operator may replace it.
    Replaced {
        /// The id of that member.
        id: u64,
    },
    /// The member belongs to another cluster than the data of the machine. Both raise the alarm.
    Foreign {
        /// The id of the member.
        member: u64,
    },
    /// An operator must change something first.
    Refused {
        /// What to change.
        reason: String,
    },
}

impl JoinAnswer {
    /// Whether it is useless to ask another member.
    #[must_use]
    pub fn is_decision(&self) -> bool {
        !matches!(self.verdict, Verdict::Wait { .. })
    }

    /// Whether the member belongs to a second cluster.
    #[must_use]
    pub fn is_foreign(&self) -> bool {
        matches!(self.verdict, Verdict::Foreign { .. })
    }

    /// The members in the form of the replicated state.
    #[must_use]
    pub fn member_infos(&self) -> BTreeMap<u64, MemberInfo> {
        let info = |member: &AnsweredMember| {
            let AnsweredMember { id, name, peer_urls, client_urls, .. } = member.clone();
            (id, MemberInfo { name, peer_urls, client_urls, ..MemberInfo::default() })
        };
        self.members.iter().map(info).collect()
    }

    pub(super) fn peer_urls(&self) -> Vec<String> {
        self.members.iter().flat_map(|member| member.peer_urls.clone()).collect()
    }
}
