//! Lets one member continue alone after the quorum is lost for good, and decides which one may.
//!
//! `participation::recovery` describes what the other members do afterwards.

use crate::proto::peer::{Recovery, Report};
use crate::proto::state::{Member, StandbyKind};
use crate::replica::config::Recovered;
use crate::replica::log::position::LogPosition;
use crate::replica::node::RaftNode;
use crate::replica::participation::verdict::claim;
use crate::replica::state::State;
use crate::replica::state::lineage::FOUNDINGS_VERSION;
use crate::replica::state::members::MemberInfo;
use raft::eraftpb::{ConfState, HardState};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

/// What a survey has shown to a member that may continue alone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Survivors {
    /// The end of its log.
    pub last: LogPosition,
    /// The names, roles and peer URLs of the members that have not answered.
    pub missing: Vec<String>,
    /// The names of the other members that have answered.
    pub answering: Vec<String>,
    /// One peer URL of each of them.
    pub answering_urls: Vec<String>,
    /// The names of the removed members among them that have a newer log. The recovery loses its last entries.
    #[serde(default)]
    pub removed_with_more: Vec<String>,
}

/// Why a member must not continue alone. Each text is the name of another member.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    /// This member has received no log, or knows that its state is wrong.
    #[error(
        "this member has no data that a cluster could continue with: choose another one. If the cluster has never \
         had a leader, empty all data directories, and begin again with a new token or list"
    )]
    NoData,
    /// This member is not stranded.
    #[error("this member has a leader, or has just had one, so there is nothing to recover")]
    HasLeader,
    /// Another member is not stranded.
    #[error("{0} has a leader, or has just had one. If its data is not wanted, stop it")]
    OtherHasLeader(String),
    /// The members that answer need no recovery.
    #[error("the members that answer are a quorum. If they elect no leader, stop the one that is broken")]
    CanElect,
    /// Another member has continued alone.
    #[error("{0} has been recovered already")]
    Recovered(String),
    /// Another member says that this one was removed, or has lost its data.
    #[error("{0} reports that this member was removed, or has lost its data")]
    Disowned(String),
    /// A cluster that works without this member has recently refused it.
    #[error(
        "the cluster runs without this member, and has just refused it. Move its data away, so that the machine \
         can join again. If only a copy of the cluster runs, stop that, and try again in a minute"
    )]
    Refused,
    /// Another member has a newer log, or the same one and a lower id.
    #[error("{0} has the newest log: recover that member instead, or stop it if it is broken")]
    NewerLog(String),
}

/// Decides whether this member may continue alone. `reports` includes its own, and `recovered` is a member that
/// has done so already.
pub(crate) fn assess(
    node: &RaftNode,
    reports: &BTreeMap<u64, &Report>,
    recovered: Option<u64>,
    is_refused: bool,
) -> Result<Survivors, Obstacle> {
    let others = || reports.iter().filter(|(id, _)| **id != node.id()).map(|(id, report)| (*id, *report));
    let name = |id: u64| {
        let named = reports
            .values()
            .flat_map(|report| members_in(report))
            .find(|it| it.id == id && !it.name.is_empty());
        named.map_or_else(|| format!("{id:x}"), |member| member.name.clone())
    };
    if !reports[&node.id()].is_stranded {
        return Err(Obstacle::HasLeader);
    }
    if let Some(id) = recovered {
        return Err(Obstacle::Recovered(name(id)));
    }
    if let Some((id, _)) = others().find(|(_, report)| report.participates && !report.is_stranded) {
        return Err(Obstacle::OtherHasLeader(name(id)));
    }
    if can_elect(reports) {
        return Err(Obstacle::CanElect);
    }
    let disowns = |report: &Report| {
        report.membership.as_ref().is_some_and(|it| claim(it, node.id(), node.config().incarnation).is_some())
    };
    if let Some((id, _)) = others().find(|(_, report)| disowns(report)) {
        return Err(Obstacle::Disowned(name(id)));
    }
    if is_refused {
        return Err(Obstacle::Refused);
    }

    // All survivors choose the same member, so two operators cannot recover two of them.
    let is_removed =
        |id: &u64| reports.values().filter_map(|it| it.membership.as_ref()).any(|it| it.removed.contains(id));
    let usable = reports.iter().filter(|(id, it)| **id == node.id() || (it.participates && !is_removed(id)));
    let newest = usable.max_by_key(|(id, report)| (log_end(report), Reverse(**id)));
    if let Some((id, _)) =
        newest.filter(|(id, it)| **id != node.id() && it.last_index > LogPosition::FOUNDING.index)
    {
        return Err(Obstacle::NewerLog(name(*id)));
    }
    if node.has_empty_log() || !node.has_keys() {
        return Err(Obstacle::NoData);
    }

    let describe = |(id, info): (&u64, &MemberInfo)| {
        let role = if node.is_voter(*id) { "voter" } else { "standby" };
        format!("{} ({role}, {})", name(*id), info.peer_urls.join(","))
    };
    let missing = node.state().members.iter().filter(|(id, _)| !reports.contains_key(id));
    let mut missing: Vec<String> = missing.map(describe).collect();
    let mut answering: Vec<String> = others().map(|(id, _)| name(id)).collect();
    missing.sort_unstable();
    answering.sort_unstable();
    let url_of = |(id, report): (u64, &Report)| {
        members_in(report).iter().find(|member| member.id == id)?.peer_urls.first().cloned()
    };
    let answering_urls = others().filter_map(url_of).collect();
    let has_more = |(id, report): &(u64, &Report)| {
        (is_removed(id) || awaits_removal(report)) && log_end(report) > log_end(reports[&node.id()])
    };
    let removed_with_more = others().filter(has_more).map(|(id, _)| name(id)).collect();
    Ok(Survivors { last: node.log().last_position(), missing, answering, answering_urls, removed_with_more })
}

/// Whether one of these members would win an election among them.
pub(crate) fn can_elect(reports: &BTreeMap<u64, &Report>) -> bool {
    reports.iter().any(|(id, candidate)| {
        let voters = candidate.membership.as_ref().map_or(&[][..], |membership| &membership.voters);
        let grants = |voter: &&u64| {
            let hears = |report: &Report| **voter == *id || !is_stranger(**voter, report, candidate);
            reports
                .get(voter)
                .is_some_and(|it| !it.abstains && log_end(it) <= log_end(candidate) && hears(it))
        };
        // A removed voter cannot campaign. But its refusals show the commit, so the others may elect one of them.
        let remaining = || voters.iter().filter(|voter| *voter != id || !awaits_removal(candidate));
        !candidate.abstains
            && voters.contains(id)
            && remaining().filter(grants).count() > remaining().count() / 2
    })
}

/// Whether a member knows that its removal is committed, but still votes because nobody has confirmed that.
fn awaits_removal(report: &Report) -> bool {
    !report.participates && !report.abstains
}

/// Whether a voter knows none of the candidate's other members, for example after a restore from an old copy. Then
/// nobody introduces the candidate to it, and it ignores the request for its vote.
fn is_stranger(voter: u64, report: &Report, candidate: &Report) -> bool {
    let is_common = |id: u64| id != voter && members_in(candidate).iter().any(|member| member.id == id);
    report.membership.is_some() && !members_in(report).iter().any(|member| is_common(member.id))
}

fn log_end(report: &Report) -> (u64, u64) {
    (report.last_term, report.last_index)
}

fn members_in(report: &Report) -> &[Member] {
    report.membership.as_ref().map_or(&[], |membership| &membership.members)
}

/// The order to continue alone.
#[derive(Clone, Debug)]
pub struct Survivor {
    /// The id of the member.
    pub id: u64,
    /// Its peer URLs, in case the last entries have removed it.
    pub peer_urls: Vec<String>,
    /// The highest index and the highest term that it has seen.
    pub highest: LogPosition,
    /// Identifies this recovery. Must be random, and not 0.
    pub recovery: u64,
    /// Whether the other members should give way.
    pub invites: bool,
    /// See [`Survivors::answering_urls`].
    pub answering_urls: Vec<String>,
}

impl Survivor {
    /// Removes all other members from a state that has applied the whole log.
    ///
    /// The caller must add the second result to its [`Recoveries`](crate::proto::peer::Recoveries). After that is on
    /// disk, it saves the new state as a checkpoint, and empties the log.
    #[must_use]
    pub fn continue_alone(self, mut state: State) -> (Recovered, Recovery) {
        let Self { id: own, peer_urls, highest, recovery: id, invites, answering_urls } = self;
        // Without self-healing, no machine returns by itself.
        let heals = state.healing.is_some_and(|healing| healing.is_on);
        let (time_ms, awaited_urls) = (state.time.0, if heals { answering_urls } else { Vec::new() });
        let abandoned: Vec<u64> = state.members.keys().copied().filter(|id| *id != own).collect();
        let info =
            state.members.get(&own).cloned().unwrap_or(MemberInfo { peer_urls, ..MemberInfo::default() });
        let info = MemberInfo { standby: false, standby_kind: StandbyKind::Unknown, ..info };
        state.members = Arc::new(BTreeMap::from([(own, info)]));
        Arc::make_mut(&mut state.removed).extend(&abandoned);
        Arc::make_mut(&mut state.removed).remove(&own);
        state.membership = ConfState::from((vec![own], vec![]));

        let last = state.applied;
        if state.enabled_version >= FOUNDINGS_VERSION {
            state.add_founding(id, true);
        }
        let base = LogPosition {
            index: highest.index.max(last.index).saturating_add(1),
            term: highest.term.max(last.term).saturating_add(1),
        };
        state.applied = base;
        let hard_state = HardState { term: base.term, commit: base.index, ..HardState::default() };
        (
            Recovered { base, state, entries: Vec::new(), hard_state, clock: None, lost_entries: false },
            Recovery {
                id,
                last_index: last.index,
                last_term: last.term,
                abandoned,
                invites,
                time_ms,
                awaited_urls,
            },
        )
    }
}
