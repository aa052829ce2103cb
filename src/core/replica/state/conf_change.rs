//! Encodes and decodes log entries that change raft's configuration.
//!
//! The context of the `ConfChangeV2` contains the request of the client, so one entry changes both
//! the list of members and raft's configuration.

use crate::proto::command::request::Body;
use crate::proto::command::{Batch, Change, ChangeKind, Description, Entry as CommandEntry, Request};
use crate::replica::fatal::FatalError;
use crate::replica::state::members::MemberChange;
use prost::Message as _;
use raft::eraftpb::{ConfChangeSingle, ConfChangeType, ConfChangeV2, ConfState, Entry, EntryType};

pub(crate) fn encode(change: MemberChange) -> Change {
    let of = |kind: ChangeKind, member| Change { kind: kind.into(), member, ..Change::default() };
    match change {
        MemberChange::Add { id, peer_urls, standby } => {
            Change { peer_urls, standby, ..of(ChangeKind::Add, id) }
        }
        MemberChange::Remove { id } => of(ChangeKind::Remove, id),
        MemberChange::Update { id, peer_urls } => Change { peer_urls, ..of(ChangeKind::Update, id) },
        MemberChange::Move { id, peer_urls } => {
            Change { peer_urls, moved: true, ..of(ChangeKind::Update, id) }
        }
        MemberChange::Promote { id } => of(ChangeKind::Promote, id),
        MemberChange::Join { id, peer_urls, newcomer, zone } => {
            let description = Some(Description { zone, ..Description::default() });
            Change { peer_urls, newcomer: Some(newcomer), description, ..of(ChangeKind::Join, id) }
        }
        MemberChange::Describe { id, description } => {
            Change { description: Some(description), ..of(ChangeKind::Describe, id) }
        }
        MemberChange::Configure { id, settings, only_if_unset } => {
            Change { healing: Some(settings), only_if_unset, ..of(ChangeKind::Configure, id) }
        }
    }
}

/// Returns what a request does to its member in raft's configuration, if anything.
fn change_type(change: &Change) -> Option<ConfChangeType> {
    match change.kind() {
        ChangeKind::Add | ChangeKind::Join | ChangeKind::Demote => Some(ConfChangeType::AddLearnerNode),
        ChangeKind::Remove | ChangeKind::Drop => Some(ConfChangeType::RemoveNode),
        ChangeKind::Vote => Some(ConfChangeType::AddNode),
        ChangeKind::Update
        | ChangeKind::Promote
        | ChangeKind::Describe
        | ChangeKind::Configure
        | ChangeKind::Unspecified => None,
    }
}

/// Returns the change of raft's configuration that a request needs, if any.
pub(crate) fn configuration(change: &Change) -> Option<ConfChangeV2> {
    let kind = change_type(change)?;
    let mut single = ConfChangeSingle::default();
    single.set_change_type(kind);
    single.node_id = change.member;
    let mut configuration = ConfChangeV2::default();
    configuration.mut_changes().push(single);
    Some(configuration)
}

/// Changes the configuration as `raft` does. Each entry concerns one member, so it is never joint.
pub(super) fn reconfigure(membership: &mut ConfState, change: &Change) {
    let ConfState { voters, learners, .. } = membership;
    for (ids, added_by) in [(voters, ConfChangeType::AddNode), (learners, ConfChangeType::AddLearnerNode)] {
        ids.retain(|id| *id != change.member);
        ids.extend((change_type(change) == Some(added_by)).then_some(change.member));
        ids.sort_unstable();
    }
}

/// Decodes an entry into the configuration change and the command entry in its context.
pub(crate) fn decode(entry: &Entry) -> Result<(ConfChangeV2, CommandEntry), String> {
    use protobuf::Message as _;
    let mut configuration = ConfChangeV2::default();
    configuration.merge_from_bytes(&entry.data).map_err(|e| e.to_string())?;
    let context = decode_context(configuration.get_context())?;
    Ok((configuration, context))
}

/// In logs of the first release, the context is only a batch. That is never a valid command entry,
/// because `Request::change` has the number of `Batch::version`, but another wire type.
fn decode_context(context: &[u8]) -> Result<CommandEntry, String> {
    CommandEntry::decode(context).or_else(|error| {
        let batch = Batch::decode(context).map_err(|_| error.to_string())?;
        Ok(CommandEntry { batches: vec![batch], ..CommandEntry::default() })
    })
}

/// Decodes an entry into the configuration change and its only request, with the batch of that
/// request.
pub(crate) fn decode_change(entry: &Entry) -> Result<(ConfChangeV2, Batch, u64, Change), FatalError> {
    let invalid = |reason: &str| FatalError::InvalidChange { index: entry.index, reason: reason.to_owned() };
    let (configuration, mut context) = decode(entry).map_err(|error| invalid(&error))?;
    let mut batch = context.batches.pop().ok_or_else(|| invalid("it has no request"))?;
    match batch.requests.pop() {
        Some(Request { number, body: Some(Body::Change(change)) }) => {
            Ok((configuration, batch, number, change))
        }
        _ => Err(invalid("its request changes no member")),
    }
}

/// Whether an entry changes raft's configuration.
pub(crate) fn changes_members(entry: &Entry) -> bool {
    entry.get_entry_type() != EntryType::EntryNormal
}

#[cfg(test)]
#[test]
fn a_context_can_be_a_batch_of_a_client_or_of_the_leader() {
    for (session, floor, number) in [(7, 2, 3), (0, 0, 0)] {
        let change = Change { kind: ChangeKind::Vote.into(), member: 5, ..Change::default() };
        let requests = vec![Request { number, body: Some(Body::Change(change)) }];
        let batch = Batch { session, floor, requests, ..Batch::default() };
        assert_eq!(decode_context(&batch.encode_to_vec()).unwrap().batches, [batch]);
    }
}
