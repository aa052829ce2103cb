//! Requests to a member in the same process.

use super::error::Error;
use super::operations::{Condition, Depth, Read, Write};
use super::types::{Event, Node};
use crate::member::Handle;
use crate::member::{BackendError, ClockReading, Consistency, Member, WatchItem, WatchRequest};
use crate::replica::MemberChange;
use crate::store::{self, Command, Compare, Key};
use futures_util::stream::{self, BoxStream, StreamExt as _};
use std::time::Duration;

pub(super) async fn read(handle: &Handle, key: &str, stale: bool, depth: Depth) -> Result<Read, Error> {
    let consistency = if stale { Consistency::Local } else { Consistency::Linearizable };
    let view = handle.read(consistency).await.map_err(|error| Error::from_member(&error, false))?;
    let key = Key::parse(key.as_bytes());
    let node = view.store.get(&key).map_err(|error| Error::from(&error))?;
    let clock = handle.clock();
    let visible = |child: store::Node| (!child.path().hidden_below(&key)).then(|| convert(&child, clock));
    let nodes = match depth {
        Depth::Node => Vec::new(),
        Depth::Children => view.store.children(&key).filter_map(visible).collect(),
        Depth::Descendants => view.store.descendants(&key).filter_map(visible).collect(),
    };
    Ok(Read { node: convert(&node, clock), nodes, index: view.store.index() })
}

pub(super) async fn write(handle: &Handle, write: Write) -> Result<Node, Error> {
    let key = Key::parse(write.key.as_bytes());
    let ttl = write.ttl.map(|ttl| u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX).max(1));
    let refresh = write.value.is_none();
    let value = write.value.unwrap_or_default().into();
    let command = match write.condition {
        Condition::None => Command::Set { key, value, dir: false, ttl, refresh },
        Condition::Absent => Command::Create { key, value, dir: false, ttl, refresh },
        Condition::Present => Command::Update { key, value, ttl, refresh },
        Condition::Index(_) | Condition::Value(_) => {
            Command::CompareAndSwap { key, compare: compare(write.condition), value, ttl, refresh }
        }
    };
    let event = apply(handle, command).await?;
    Ok(event.node)
}

pub(super) async fn delete(
    handle: &Handle,
    key: &str,
    recursive: bool,
    condition: Condition,
) -> Result<Node, Error> {
    let key = Key::parse(key.as_bytes());
    let command = match condition {
        Condition::Index(_) | Condition::Value(_) => {
            Command::CompareAndDelete { key, compare: compare(condition) }
        }
        Condition::None | Condition::Absent | Condition::Present => {
            Command::Delete { key, dir: recursive, recursive }
        }
    };
    let event = apply(handle, command).await?;
    Ok(event.prev_node.unwrap_or(event.node))
}

async fn apply(handle: &Handle, command: Command) -> Result<Event, Error> {
    let written = handle.write(command).await.map_err(|error| Error::from_member(&error, true))?;
    Ok(event(&written.event, handle.clock()))
}

fn compare(condition: Condition) -> Compare {
    match condition {
        Condition::Index(prev_index) => Compare { prev_index, ..Compare::default() },
        Condition::Value(value) => Compare { prev_value: value.into(), ..Compare::default() },
        Condition::None | Condition::Absent | Condition::Present => Compare::default(),
    }
}

/// Starts a watch after this index, or now. It ends after an error.
pub(super) fn watch(
    handle: &Handle,
    key: &str,
    recursive: bool,
    after: Option<u64>,
) -> Result<BoxStream<'static, Result<Event, Error>>, Error> {
    let request = WatchRequest {
        key: Key::parse(key.as_bytes()),
        recursive,
        stream: true,
        since: after.map_or(0, |index| index.saturating_add(1)),
    };
    let watch = handle.watch(request).map_err(|error| Error::from(&error))?;
    let events = stream::unfold(Some(watch), |watch| async {
        let mut watch = watch?;
        let lost = match watch.next().await {
            Some(WatchItem::Event(item)) => return Some((Ok(event(&item.event, item.clock)), Some(watch))),
            Some(WatchItem::Lagged { delivered }) => {
                Error::EventsLost(format!("the watcher was too slow, and got events up to {delivered}"))
            }
            None => Error::from_member(&BackendError::Stopped, false),
        };
        Some((Err(lost), None))
    });
    Ok(events.boxed())
}

pub(super) fn members(handle: &Handle) -> Vec<Member> {
    handle.summary().members.values().cloned().collect()
}

pub(super) fn leader(handle: &Handle) -> Result<Member, Error> {
    let leader = handle.summary().members.get(&handle.status().leader).cloned();
    leader.ok_or_else(|| Error::from_member(&BackendError::NoLeader, false))
}

pub(super) async fn add_member(handle: &Handle, peer_urls: Vec<String>) -> Result<Member, Error> {
    let id = Handle::new_member_id(&peer_urls);
    change_members(handle, MemberChange::Add { id, peer_urls, standby: false }).await
}

pub(super) async fn change_members(handle: &Handle, change: MemberChange) -> Result<Member, Error> {
    Ok(handle.change_members(change).await?)
}

pub(super) async fn finish_upgrade(handle: &Handle) -> Result<bool, Error> {
    handle.finish_upgrade().await.map_err(|error| Error::from_member(&error, true))?;
    let summary = handle.summary();
    Ok(summary.enabled_version >= summary.newest_version)
}

fn event(event: &store::Event, clock: ClockReading) -> Event {
    Event {
        action: event.action,
        node: convert(&event.node, clock),
        prev_node: event.prev_node.as_ref().map(|node| convert(node, clock)),
    }
}

fn convert(node: &store::Node, clock: ClockReading) -> Node {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    Node {
        key: text(node.key()),
        value: node.value().map(text).unwrap_or_default(),
        dir: node.is_dir(),
        ttl: node
            .deadline()
            .map(|deadline| Duration::from_millis(deadline.0.saturating_sub(clock.cluster.0))),
        created_index: node.created(),
        modified_index: node.modified(),
    }
}
