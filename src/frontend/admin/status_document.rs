//! The document of `/v2/status`, which a member writes and `quorate status` reads.
//!
//! Numbers of requests count since the process started, and only those to this member. Times are in
//! seconds. IDs are hexadecimal, as in `/v2/members`.

use super::advice::Advice;
use super::v3_lists::Availability;
use crate::frontend::shared::statistics::counters::BOUNDED_BUCKETS;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The tool skips what only the web page shows, so that another release may have other values there.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct MemberStatus {
    pub id: String,
    pub name: String,
    pub cluster_id: String,
    pub version: String,
    pub uptime: Option<u64>,
    /// Those in the settings of this member. `members` has those that the cluster lists.
    #[serde(rename = "peerURLs")]
    pub peer_urls: Vec<String>,
    /// `null` if this member knows no leader.
    pub leader: Option<String>,
    /// How long this member has known the leader.
    pub leader_uptime: f64,
    pub term: u64,
    pub committed: u64,
    pub applied: u64,
    /// How many more voters can fail at the same time; `null` if no leader has said so.
    pub failures_survived: Option<u32>,
    /// The standbys that can take a vote now; `null` also while self-healing is off.
    pub ready_standbys: Option<u32>,
    /// The number of voters that self-healing aims at; `null` while it is off.
    pub wanted_voters: Option<usize>,
    /// Whether self-healing is about to replace a voter, or to add one.
    pub repairing: bool,
    /// The same as in `/health`.
    pub healthy: bool,
    /// The checks of `/health` that fail, by their names in `/readyz`.
    pub problems: BTreeMap<String, String>,
    pub alarms: Vec<String>,
    /// The advice for each of the `alarms`.
    #[serde(skip_deserializing)]
    pub alarm_advice: BTreeMap<&'static str, Advice>,
    /// Mistakes in the set-up of the cluster. They fail no health check.
    pub mistakes: Vec<Advice>,
    /// What an operator should know, although nothing is wrong.
    pub notices: Vec<String>,
    /// A fingerprint of each line of the cluster secret, separated by commas. `none` stands for connections without one.
    pub secret: Option<String>,
    /// Why this member serves no keys.
    pub refusal: Option<String>,
    pub self_healing: bool,
    /// The voters without which this member has found no quorum.
    pub awaited_voters: Vec<String>,
    /// Without a quorum, the name of the member with the newest log, on which `quorate recover` would work.
    pub survivor: Option<String>,
    /// The data directory of this member, if it is the `survivor`.
    pub survivor_dir: Option<String>,
    /// Whether this member leads, and its discovery token belongs to another cluster.
    pub token_lost: bool,
    /// `X-Etcd-Index`.
    pub index: u64,
    pub keys: usize,
    pub keys_with_ttl: usize,
    /// Size of all keys and values.
    pub bytes: u64,
    /// What counts for the quota.
    pub used_bytes: Option<u64>,
    pub quota_bytes: Option<u64>,
    pub free_disk_bytes: Option<u64>,
    pub connections: u64,
    pub watchers: u64,
    #[serde(skip_deserializing)]
    pub reads: Requests,
    #[serde(skip_deserializing)]
    pub writes: Requests,
    /// Whether the web page offers to change keys.
    pub web_editing: bool,
    /// Whether this member serves `/v2/keys`.
    pub v2_enabled: bool,
    #[serde(skip_deserializing)]
    pub v3: Option<V3Status>,
    pub members: Vec<ListedMember>,
    /// Only with `?caller=true`.
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    pub caller: Option<CallerStatus>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct V3Status {
    pub(super) state: Availability,
    pub revision: i64,
    /// Clients can read and watch from this revision on.
    pub oldest_revision: i64,
    /// The last compaction by a client.
    pub compacted_revision: Option<i64>,
    /// The age of the oldest change in the history; `null` if there is none.
    pub history_age: Option<u64>,
    /// All keys that v3 sees, including the flat ones.
    pub keys: usize,
    pub flat_keys: usize,
    pub leases: usize,
}

/// Who has asked for the status.
#[derive(Debug, Serialize)]
pub(crate) struct CallerStatus {
    /// Empty while authentication is off.
    pub user: String,
    /// The first directories that the user may read completely. The root is the empty text.
    pub directories: Vec<String>,
}

/// Requests for keys, without watches.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Requests {
    /// Successful requests by duration: at most 0.5 ms, at most 1 ms, and so on up to 2.048 s. The
    /// last number counts the longer ones.
    pub durations: [u64; BOUNDED_BUCKETS + 1],
    /// Requests that this member could not serve.
    pub failed: u64,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ListedMember {
    pub id: String,
    pub name: String,
    #[serde(rename = "peerURLs")]
    pub peer_urls: Vec<String>,
    #[serde(rename = "clientURLs")]
    pub client_urls: Vec<String>,
    /// Empty if it has none.
    pub zone: String,
    #[serde(rename = "isLearner")]
    pub is_learner: bool,
    /// Whether it is a standby that self-healing drops if it is dead.
    #[serde(rename = "isSpare")]
    pub is_spare: bool,
    /// Whether this member has a connection to it; `null` for this member itself, and between two standbys.
    pub connected: Option<bool>,
    /// Why there is none.
    #[serde(rename = "connectionError")]
    pub connection_error: Option<String>,
    /// For how long this member has failed to connect to it, or the leader has had no answer from it.
    #[serde(rename = "downFor")]
    pub down_for: Option<u64>,
    #[serde(rename = "roundTrip")]
    pub round_trip: Option<f64>,
}
