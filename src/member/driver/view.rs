//! Converts the state and the members of the replica to the types that readers get.

use crate::member::{Member, Summary, View};
use crate::replica::{MemberInfo, State};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Returns the view of a recovered state.
pub(crate) fn view_of(state: &State) -> View {
    let members = Arc::new(members_of(state));
    View::of(&state.store, summary_of(state, 0, members))
}

pub(crate) fn summary_of(state: &State, term: u64, members: Arc<BTreeMap<u64, Member>>) -> Summary {
    let summary = Summary::of(&state.store, state.applied.index, term, members);
    Summary {
        auth: Arc::clone(&state.auth),
        tokens: state.auth.enabled.then(|| Arc::clone(&state.tokens)),
        limits: Arc::clone(&state.limits),
        migration: state.migration.clone(),
        enabled_version: state.enabled_version.max(1),
        supported_version: state.supported_version(),
        newest_version: state.members.values().map(|info| info.command_version).max().unwrap_or(0).max(1),
        member_infos: Arc::clone(&state.members),
        is_founding: state.enabled_version == 0,
        is_alone_by_choice: state.is_alone_by_choice(),
        healing: state.healing,
        skipped: state.skipped,
        ..summary
    }
}

pub(crate) fn members_of(state: &State) -> BTreeMap<u64, Member> {
    let learner = |id| state.membership.learners.contains(id);
    state.members.iter().map(|(id, info)| (*id, member(*id, info, learner(id)))).collect()
}

pub(crate) fn member(id: u64, info: &MemberInfo, learner: bool) -> Member {
    Member {
        id,
        name: info.name.clone(),
        peer_urls: info.peer_urls.clone(),
        client_urls: info.client_urls.clone(),
        learner,
    }
}

/// Logs which members were added and removed. The driver logs those that were dropped, with the reason.
pub(crate) fn log_members(before: Option<&BTreeMap<u64, MemberInfo>>, state: &State) {
    let Some(before) = before else { return };
    let now = &state.members;
    for (id, info) in now.iter().filter(|(id, _)| !before.contains_key(id)) {
        let urls = info.peer_urls.join(",");
        tracing::info!(member = format_args!("{id:x}"), urls, standby = info.standby, "a member was added");
        crash_point!("member.added");
    }
    for (id, info) in before.iter().filter(|(id, _)| state.removed.contains(id)) {
        tracing::info!(member = format_args!("{id:x}"), name = info.name, "a member was removed");
        crash_point!("member.removed");
    }
}

/// Logs which learners were promoted.
pub(crate) fn log_promotions(before: &BTreeMap<u64, Member>, now: &BTreeMap<u64, Member>) {
    let promoted =
        |id: &u64, member: &Member| !member.learner && before.get(id).is_some_and(|known| known.learner);
    for (id, member) in now.iter().filter(|(id, member)| promoted(id, member)) {
        tracing::info!(member = format_args!("{id:x}"), name = member.name, "a learner became a voter");
        crash_point!("member.promoted");
    }
}
