//! Converts a state to the records of `proto/state.proto` and back, for checkpoints and snapshots.
//!
//! `storage` and `transport` add and verify the `Tail`, which contains a count and a checksum.

use crate::proto::command::{Acknowledged, Description};
use crate::proto::state;
use crate::proto::state::record::Body;
use crate::proto::state::{Head, History, Membership, Page, Record};
use crate::replica::log::position::LogPosition;
use crate::replica::state::State;
use crate::replica::state::auth;
use crate::replica::state::healing::Healing;
use crate::replica::state::limits::TenantLimits;
use crate::replica::state::members::MemberInfo;
use crate::replica::state::node_record::{PAGE_BYTES, node_from, node_record, with_value_of};
use crate::replica::state::records_v3;
use crate::replica::state::sessions::Sessions;
use crate::replica::state::version::ORIGINS_VERSION;
use crate::store::{Action, ClusterTime, Event, HistoryLimits, Key, Node, Parts, Store, StoreBuilder};
use raft::eraftpb::ConfState;
use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Converts the leases, nodes and flat keys of a store to records.
pub fn node_pages(store: Store) -> impl Iterator<Item = Record> + Send {
    records_v3::leases(store.clone()).chain(tree_pages(store.clone())).chain(records_v3::flat_pages(store))
}

/// Converts the nodes of a store to records, in the order of their keys.
fn tree_pages(store: Store) -> impl Iterator<Item = Record> + Send {
    let mut next_key = Some(Key::root());
    std::iter::from_fn(move || {
        let from = next_key.take()?;
        let mut page = Page::default();
        let mut bytes = 0;
        for node in store.nodes_after(&from) {
            if bytes >= PAGE_BYTES {
                next_key = page.nodes.last().map(|last| Key::parse(&last.key));
                break;
            }
            bytes += node.key().len() + node.value_len() + 32;
            page.nodes.push(node_record(node, true));
        }
        (!page.nodes.is_empty()).then_some(Record { body: Some(Body::Page(page)) })
    })
}

impl State {
    /// Converts this state to records, one at a time.
    pub fn into_records(self) -> impl Iterator<Item = Record> + Send {
        let head = Record { body: Some(Body::Head(head(&self))) };
        let pages = node_pages(self.store.clone());
        let changes = records_v3::changes(self.store.clone(), self.enabled_version >= ORIGINS_VERSION);
        let mut next_index = Some(0);
        let store = self.store;
        let history = std::iter::from_fn(move || {
            let from = next_index.take()?;
            let mut page = History::default();
            let mut bytes = 0;
            for event in store.history().iter_from(from) {
                if bytes >= PAGE_BYTES {
                    next_index = Some(event.index);
                    break;
                }
                let record = event_record(event, &store);
                bytes += prost::Message::encoded_len(&record);
                page.events.push(record);
            }
            (!page.events.is_empty()).then_some(Record { body: Some(Body::History(page)) })
        });
        std::iter::once(head).chain(pages).chain(history).chain(changes)
    }

    /// Creates a state from its records.
    ///
    /// # Errors
    /// The records are invalid.
    pub fn from_records(records: &[Record], limits: HistoryLimits) -> Result<Self, String> {
        Self::from_stream(records.iter().map(Ok), limits, None)
    }

    /// Creates a state from a stream of records. Nodes that are equal to one in the `known` store
    /// are shared with it.
    ///
    /// # Errors
    /// The records are invalid, or the first error of the stream.
    pub fn from_stream<R: Borrow<Record>>(
        records: impl IntoIterator<Item = Result<R, String>>,
        limits: HistoryLimits,
        known: Option<Store>,
    ) -> Result<Self, String> {
        let mut records = records.into_iter();
        let first = records.next().transpose()?;
        let Some(Body::Head(head)) = first.as_ref().and_then(|record| record.borrow().body.as_ref()) else {
            return Err("the first record is not a head".into());
        };
        let store = store_from(head, records, limits, known)?;
        Self::from_head(head, store)
    }

    fn from_head(head: &Head, store: Store) -> Result<Self, String> {
        let membership = head.membership.clone().unwrap_or_default();
        // A new member starts with an empty state, before the first entry of the cluster.
        if membership.voters.is_empty() && head.applied_index > 0 {
            return Err("the head contains no voters".into());
        }
        Ok(Self {
            cluster_id: head.cluster_id,
            applied: LogPosition { index: head.applied_index, term: head.applied_term },
            time: ClusterTime(head.time_ms),
            store,
            members: Arc::new(members_from(&membership)),
            removed: Arc::new(membership.removed.iter().copied().collect()),
            foundings: Arc::new(membership.foundings.clone()),
            healing: head.healing.as_ref().map(Healing::from_record),
            membership: conf_state_from(&membership),
            command_version: head.command_version,
            enabled_version: head.enabled_version,
            acknowledged: head.acknowledged.iter().map(|a| (a.member, a.index)).collect(),
            tokens: Arc::new(auth::decode_tokens(&head.tokens)?),
            auth: head.auth.clone().map_or_default(|auth| Arc::new(auth::decode(auth))),
            limits: Arc::new(TenantLimits::from_records(&head.limits)),
            migration: head.migration.clone().map(Arc::new),
            renumbering: head.renumbering(),
            skipped: (head.skipped_after, head.skipped_until),
            sessions: Sessions::from_records(&head.sessions)?,
        })
    }
}

/// Builds the store from the records after the head.
fn store_from<R: Borrow<Record>>(
    head: &Head,
    records: impl Iterator<Item = Result<R, String>>,
    limits: HistoryLimits,
    known: Option<Store>,
) -> Result<Store, String> {
    let first_event = if head.first_event == 0 { head.store_index.strict_add(1) } else { head.first_event };
    let mut store = StoreBuilder::new(limits, head.store_index, head.digest, first_event).reuse_from(known);
    if let Some(v3) = &head.v3 {
        store.start_v3(records_v3::counters_from(v3))?;
    }

    // All events, including those beyond the history's limits, because later events refer to
    // them.
    let mut events = Vec::new();
    for record in records {
        match &record?.borrow().body {
            Some(Body::Page(page)) => {
                for node in &page.nodes {
                    store.add_node(node_from(node))?;
                }
            }
            Some(Body::History(page)) => add_events(page, head, &mut events, &mut store)?,
            Some(Body::Leases(page)) => records_v3::add_leases(page, &mut store)?,
            Some(Body::Flat(page)) => {
                page.nodes.iter().try_for_each(|node| store.add_flat(node_from(node)))?;
            }
            Some(Body::Changes(page)) => records_v3::add_changes(page, &events, &mut store)?,
            Some(Body::Tail(_)) => {}
            Some(Body::Head(_)) | None => return Err("unexpected record type".into()),
        }
    }
    store.build()
}

/// Adds a page of the v2 history to the store, and to the `events` before it.
fn add_events(
    page: &History,
    head: &Head,
    events: &mut Vec<Arc<Event>>,
    store: &mut StoreBuilder,
) -> Result<(), String> {
    for event in &page.events {
        // Checkpoints of keyless data directories do not name their first event.
        if head.first_event == 0 && events.is_empty() {
            store.begin_history_at(event.index);
        }
        let event = event_from(event, events, store)?;
        let event = store.share_event(event);
        store.add_event(Arc::clone(&event))?;
        events.push(event);
    }
    Ok(())
}

pub(super) fn head(state: &State) -> Head {
    Head {
        cluster_id: state.cluster_id,
        applied_index: state.applied.index,
        applied_term: state.applied.term,
        time_ms: state.time.0,
        store_index: state.store.index(),
        digest: state.store.digest(),
        membership: Some(membership(state)),
        sessions: state.sessions.to_records(),
        command_version: state.command_version,
        enabled_version: state.enabled_version,
        acknowledged: state
            .acknowledged
            .iter()
            .map(|(member, index)| Acknowledged { member: *member, index: *index })
            .collect(),
        first_event: state.store.history().first_index(),
        tokens: auth::encode_tokens(&state.tokens),
        auth: (state.auth.revision > 0).then(|| auth::encode(&state.auth)),
        migration: state.migration.as_deref().cloned(),
        v3: records_v3::head(&state.store),
        limits: state.limits.to_records(),
        wall_ms: 0,
        renumbering: state.renumbering.into(),
        skipped_after: state.skipped.0,
        skipped_until: state.skipped.1,
        healing: state.healing.map(Healing::to_record),
    }
}

/// Converts the members of a state to their record.
pub fn membership(state: &State) -> Membership {
    let member = |(id, info): (&u64, &MemberInfo)| state::Member {
        id: *id,
        name: info.name.clone(),
        peer_urls: info.peer_urls.clone(),
        client_urls: info.client_urls.clone(),
        standby: info.standby,
        incarnation: info.incarnation,
        command_version: info.command_version,
        description: Some(info.description.clone()).filter(|said| *said != Description::default()),
        standby_kind: info.standby_kind.into(),
    };
    Membership {
        voters: state.membership.voters.clone(),
        learners: state.membership.learners.clone(),
        voters_outgoing: state.membership.voters_outgoing.clone(),
        learners_next: state.membership.learners_next.clone(),
        auto_leave: state.membership.auto_leave,
        members: state.members.iter().map(member).collect(),
        removed: state.removed.iter().copied().collect(),
        foundings: state.foundings.to_vec(),
    }
}

pub(crate) fn members_from(membership: &Membership) -> BTreeMap<u64, MemberInfo> {
    let info = |m: &state::Member| MemberInfo {
        name: m.name.clone(),
        peer_urls: m.peer_urls.clone(),
        client_urls: m.client_urls.clone(),
        standby: m.standby,
        incarnation: m.incarnation,
        command_version: m.command_version,
        description: m.description.clone().unwrap_or_default(),
        standby_kind: m.standby_kind(),
    };
    membership.members.iter().map(|m| (m.id, info(m))).collect()
}

fn conf_state_from(membership: &Membership) -> ConfState {
    let mut conf = ConfState::from((membership.voters.clone(), membership.learners.clone()));
    conf.set_voters_outgoing(membership.voters_outgoing.clone());
    conf.set_learners_next(membership.learners_next.clone());
    conf.auto_leave = membership.auto_leave;
    conf
}

const ACTIONS: [(Action, state::Action); 7] = [
    (Action::Set, state::Action::Set),
    (Action::Create, state::Action::Create),
    (Action::Update, state::Action::Update),
    (Action::CompareAndSwap, state::Action::CompareAndSwap),
    (Action::Delete, state::Action::Delete),
    (Action::CompareAndDelete, state::Action::CompareAndDelete),
    (Action::Expire, state::Action::Expire),
];

/// Converts an event to a record. Omits values that are stored elsewhere, see `state.proto`.
fn event_record(event: &Event, store: &Store) -> state::Event {
    let has_value = |node: &Node| node.value().is_some_and(|value| !value.is_empty());
    let same = |one: &Node, other: &Node| {
        one.is(other) || (one.key() == other.key() && one.value() == other.value())
    };
    let before = |prev: &Node| store.history().get(prev.modified()).map(|before| &before.node);
    let prev_value_omitted = event
        .prev_node
        .as_ref()
        .is_some_and(|prev| has_value(prev) && before(prev).is_some_and(|before| same(before, prev)));
    let prev_node = event.prev_node.as_ref().map(|prev| node_record(prev, !prev_value_omitted));
    let node = &event.node;
    let current = || store.node(&node.to_key()).filter(|current| current.modified() == event.index);
    let value_omitted = has_value(node) && current().is_some_and(|current| same(current, node));
    let node = node_record(node, !value_omitted);
    let action = ACTIONS.iter().find(|(ours, _)| *ours == event.action).map(|(_, theirs)| *theirs);
    state::Event {
        index: event.index,
        action: action.unwrap_or_default().into(),
        node: Some(node),
        prev_node,
        refresh: event.refresh,
        time_ms: event.time.0,
        prev_value_omitted,
        value_omitted,
    }
}

/// Converts a record to an event. `before` must contain all earlier events, and `store` all nodes.
fn event_from(
    record: &state::Event,
    before: &[Arc<Event>],
    store: &mut StoreBuilder,
) -> Result<Event, String> {
    let action = ACTIONS
        .iter()
        .find(|(_, theirs)| *theirs == record.action())
        .map(|(ours, _)| *ours)
        .ok_or_else(|| format!("event {} has an unknown action", record.index))?;

    // A record omits a value that the key still has. An event shares its node with the store if they are
    // equal, which saves memory.
    let node = record.node.as_ref().ok_or_else(|| format!("event {} has no node", record.index))?;
    let mut node = node_from(node);
    let current = store.node(node.key()).filter(|current| current.modified() == record.index);
    if record.value_omitted {
        let current = current.ok_or_else(|| format!("event {} lacks its value", record.index))?;
        node = with_value_of(&node, current);
    }
    if action.removes() {
        node = node.derive(Parts { value: None, ..node.parts() });
    }
    let node = current.filter(|current| **current == node).cloned().unwrap_or(node);

    // A record also omits a previous value that an earlier event has set.
    let mut prev_node = record.prev_node.as_ref().map(node_from);
    if let (Some(prev), true) = (&mut prev_node, record.prev_value_omitted) {
        let position = before.binary_search_by_key(&prev.modified(), |event| event.index).ok();
        let set_by = position.and_then(|at| before.get(at)).filter(|event| event.node.key() == prev.key());
        let set_by = set_by.ok_or_else(|| format!("event {} lacks the previous value", record.index))?;
        *prev = with_value_of(prev, &set_by.node);
    }

    Ok(Event {
        index: record.index,
        action,
        node,
        prev_node,
        refresh: record.refresh,
        time: ClusterTime(record.time_ms),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::{Command, Compare};
    use bytes::Bytes;

    const LIMITS: HistoryLimits = HistoryLimits { events: 50, bytes: 1 << 20, v3_bytes: 1 << 20 };

    fn set(key: &str, value: &'static [u8], dir: bool) -> Command {
        let value = Bytes::from_static(value);
        Command::Set { key: Key::parse(key.as_bytes()), value, dir, ttl: None, refresh: false }
    }

    fn state(commands: impl IntoIterator<Item = Command>) -> State {
        let mut state = State::founding(7, BTreeMap::from([(1, MemberInfo::default())]), LIMITS);
        for command in commands {
            state.store.apply(ClusterTime(5), &command).unwrap();
        }
        state
    }

    fn history(state: &State) -> Vec<Event> {
        state.store.history().iter_from(0).map(|event| (**event).clone()).collect()
    }

    #[test]
    fn records_contain_each_value_once_and_restore_the_history() {
        const LARGE: &[u8] = &[7; 2000];
        let key = Key::parse(b"/k");
        let refresh =
            Command::Set { key: key.clone(), value: Bytes::new(), dir: false, ttl: Some(9), refresh: true };
        let swap = Command::CompareAndSwap {
            key: key.clone(),
            compare: Compare { prev_value: Bytes::new(), prev_index: 2 },
            value: Bytes::from_static(LARGE),
            ttl: None,
            refresh: false,
        };
        let delete = Command::Delete { key, dir: false, recursive: false };
        let few =
            [set("/k", LARGE, false), set("/k", b"", false), swap, refresh, delete, set("/k", b"", true)];
        // The history of the second state no longer contains the first events.
        let many = (0..80).map(|_| set("/k", LARGE, false));
        let near =
            ["/a", "/a-b", "/a/b", "/a0", "/a/b/c"].map(|key| set(key, LARGE, key == "/a" || key == "/a/b"));
        let mut gaps = state([set("/k", LARGE, false)]);
        gaps.store.advance_to(9);
        gaps.store.apply(ClusterTime(5), &set("/k", b"new", false)).unwrap();
        gaps.store.advance_to(12);
        for state in [state(few), state(many), state(near), gaps] {
            let records: Vec<_> = state.clone().into_records().collect();
            let bytes: usize = records.iter().map(prost::Message::encoded_len).sum();
            let values: usize = history(&state).iter().map(|e| e.node.value_len()).sum();
            // The value of a key is stored in the pages, and an earlier value in the event that set
            // it.
            assert!(bytes < values.max(1) + LARGE.len() + 200 * 50, "{bytes} for {values}");
            let restored = State::from_records(&records, LIMITS).unwrap();
            assert_eq!(history(&restored), history(&state));
            assert_eq!(restored.store.history().bytes(), state.store.history().bytes());
            assert_eq!(restored.store.history().first_index(), state.store.history().first_index());
            assert_eq!(restored.store.history().last_index(), state.store.index());
        }
    }

    #[test]
    fn a_history_with_missing_values_is_refused() {
        let mut records: Vec<_> =
            state([set("/k", b"1", false), set("/k", b"2", false)]).into_records().collect();
        let history = records.iter_mut().find_map(|record| match &mut record.body {
            Some(Body::History(history)) => Some(history),
            _ => None,
        });
        history.unwrap().events[1].prev_node.as_mut().unwrap().modified_index = 77;
        assert!(State::from_records(&records, LIMITS).unwrap_err().contains("lacks the previous value"));
        let page = records.iter_mut().find_map(|record| match &mut record.body {
            Some(Body::Page(page)) => Some(page),
            _ => None,
        });
        let node = &mut page.unwrap().nodes[0];
        (node.created_index, node.modified_index) = (1, 1);
        assert!(State::from_records(&records, LIMITS).unwrap_err().contains("lacks its value"));
    }
}
