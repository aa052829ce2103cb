//! The records for leases, flat keys and the history of revisions. There are none while v3 is off.

use super::node_record::{PAGE_BYTES, node_from, node_record, with_value_of};
use crate::proto::state::record::Body;
use crate::proto::state::{self, Changes, KeyChange, Leases, Page, Record, V3};
use crate::store::v3::{Counters, Lease};
use crate::store::{ClusterTime, Event, Node, Origin, Store, StoreBuilder};
use bytes::Bytes;
use prost::Message;
use std::sync::Arc;

/// The part of the head for v3; `None` while it is off.
pub fn head(store: &Store) -> Option<V3> {
    let Counters { current, compacted, oldest, used } = store.revisions().counters();
    (current > 0).then_some(V3 { revision: current, compacted, oldest, used })
}

pub(super) fn counters_from(head: &V3) -> Counters {
    Counters { current: head.revision, compacted: head.compacted, oldest: head.oldest, used: head.used }
}

/// Takes the items for one record; `None` at the end.
fn take_page<T: Message>(items: &mut impl Iterator<Item = T>) -> Option<Vec<T>> {
    let (mut page, mut bytes) = (Vec::new(), 0);
    while bytes < PAGE_BYTES
        && let Some(item) = items.next()
    {
        bytes += item.encoded_len();
        page.push(item);
    }
    (!page.is_empty()).then_some(page)
}

pub(super) fn leases(store: Store) -> impl Iterator<Item = Record> + Send {
    // The thread that reads the records collects the leases, not the caller.
    let mut leases = std::iter::once(store).flat_map(|store| {
        let record = |Lease { id, ttl, deadline, restarts }| {
            let user = store.lease_owner(id).unwrap_or_default().to_owned();
            state::Lease { id, ttl, deadline_ms: deadline.0, user, restarts: restarts.into() }
        };
        store.leases().map(record).collect::<Vec<_>>()
    });
    std::iter::from_fn(move || {
        Some(Record { body: Some(Body::Leases(Leases { leases: take_page(&mut leases)? })) })
    })
}

pub(super) fn add_leases(page: &Leases, store: &mut StoreBuilder) -> Result<(), String> {
    page.leases.iter().try_for_each(|lease| {
        let restarts = lease.restarts.try_into().unwrap_or(u8::MAX);
        store.add_lease(
            Lease { id: lease.id, ttl: lease.ttl, deadline: ClusterTime(lease.deadline_ms), restarts },
            &lease.user,
        )
    })
}

pub(super) fn flat_pages(store: Store) -> impl Iterator<Item = Record> + Send {
    let mut last = Bytes::new();
    std::iter::from_fn(move || {
        let nodes = take_page(&mut store.flat_after(&last).map(|node| node_record(node, true)))?;
        last = nodes.last()?.key.clone();
        Some(Record { body: Some(Body::Flat(Page { nodes })) })
    })
}

/// The history of revisions, newest change first.
pub(super) fn changes(store: Store, with_origins: bool) -> impl Iterator<Item = Record> + Send {
    let history = store.revisions().clone();
    let numbers = (store.oldest_revision()..=store.revision()).rev();
    let events = numbers.map_while(move |number| history.get(number).cloned()).flat_map(move |revision| {
        let events = revision.all_events().rev();
        let nodes =
            events.map(|event| (event.before.unwrap_or(event.node()).clone(), event.before.is_none()));
        let at = (revision.number, revision.time);
        let mut origin = with_origins.then(|| origin_record(&revision.origin));
        nodes.collect::<Vec<_>>().into_iter().map(move |(node, created)| (at, node, created, origin.take()))
    });
    let mut changes = events.map(move |(at, node, created, origin)| KeyChange {
        origin,
        ..change_record(at, &node, created, &store)
    });
    std::iter::from_fn(move || {
        Some(Record { body: Some(Body::Changes(Changes { changes: take_page(&mut changes)? })) })
    })
}

fn origin_record(origin: &Origin) -> state::Origin {
    let user = origin.user.as_deref().unwrap_or_default().to_owned();
    state::Origin { wall_ms: origin.wall_ms, user, is_expiry: origin.is_expiry }
}

fn change_record(
    (revision, time): (i64, ClusterTime),
    node: &Node,
    created: bool,
    store: &Store,
) -> KeyChange {
    let has_value = |event: &Arc<Event>| event.node.key() == node.key() && event.node.value() == node.value();
    let value_omitted = !created && store.history().get(node.modified()).is_some_and(has_value);
    let before = if created {
        state::Node { key: Bytes::copy_from_slice(node.key()), ..state::Node::default() }
    } else {
        node_record(node, !value_omitted)
    };
    KeyChange { revision, time_ms: time.0, before: Some(before), created, value_omitted, origin: None }
}

/// `events` is the stored v2 history.
pub(super) fn add_changes(
    page: &Changes,
    events: &[Arc<Event>],
    store: &mut StoreBuilder,
) -> Result<(), String> {
    store.prefetch(page.changes.iter().filter_map(|change| Some(&change.before.as_ref()?.key[..])));
    for change in &page.changes {
        let incomplete = || format!("revision {} is incomplete", change.revision);
        let record = change.before.as_ref().ok_or_else(incomplete)?;
        let before = match change {
            KeyChange { created: true, .. } => None,
            KeyChange { value_omitted: true, .. } => {
                Some(with_value(&node_from(record), events).ok_or_else(incomplete)?)
            }
            _ => Some(node_from(record)),
        };
        store.add_change((change.revision, ClusterTime(change.time_ms)), &record.key, before)?;
        if let Some(origin) = &change.origin {
            let user = (!origin.user.is_empty()).then(|| origin.user.as_str().into());
            store.set_origin(Origin { wall_ms: origin.wall_ms, user, is_expiry: origin.is_expiry });
        }
    }
    Ok(())
}

/// Completes a node with the value of the event that wrote it, and shares their memory.
fn with_value(node: &Node, events: &[Arc<Event>]) -> Option<Node> {
    let written = &events[events.binary_search_by_key(&node.modified(), |event| event.index).ok()?].node;
    written.value().map(|_| with_value_of(node, written))
}
