//! Requests to a member in the same process.

use super::error::Error;
use super::operations::{Condition, Depth, Lookup, Read, Write};
use super::tasks::read_ahead;
use super::types::{Event, Node};
use crate::frontend::check_peer_urls;
use crate::member::{BackendError, ClockReading, Member, WatchItem, WatchRequest};
use crate::member::{Handle, ServerError, Watch};
use crate::replica::MemberChange;
use crate::server::{Access, Releases, Slot};
use crate::store::{self, Command, Compare, Key};
use crate::v2_client;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// A store with more nodes is listed on another thread.
const SMALL_STORE_NODES: usize = 1_000;

/// An embedded member.
#[derive(Clone)]
pub(super) enum Local {
    /// That of a `Server`.
    Fixed(Arc<Access>, Releases),
    /// The present one of a `ServerHandle`.
    Restarting(Arc<Slot>),
}

impl Local {
    /// Fails if the member starts or has ended. A write has then certainly changed nothing.
    pub(super) fn serving(&self) -> Result<Cow<'_, Arc<Access>>, Error> {
        let member = match self {
            Self::Fixed(member, _) => Cow::Borrowed(member),
            Self::Restarting(slot) => match (slot.end.get(), slot.member()) {
                (Some(end), _) => return Err(Error::Unavailable(end.to_string())),
                (None, None) => {
                    return Err(Error::Unavailable(format!("the member is starting: {}", slot.phase())));
                }
                (None, Some(member)) => Cow::Owned(member),
            },
        };
        member.handle.end().map_or(Ok(member), |end| Err(Error::Unavailable(end.to_string())))
    }

    /// Returns why no request will be served again, if that is so.
    pub(super) fn end(&self) -> Option<ServerError> {
        match self {
            Self::Fixed(member, _) => member.handle.end(),
            Self::Restarting(slot) => slot.end.get().cloned(),
        }
    }

    async fn ended(&self) -> ServerError {
        match self {
            Self::Fixed(member, _) => member.handle.ended().await,
            Self::Restarting(slot) => slot.end.wait().await.clone(),
        }
    }

    pub(super) fn releases(&self) -> &Releases {
        match self {
            Self::Fixed(_, releases) => releases,
            Self::Restarting(slot) => &slot.releases,
        }
    }
}

/// Returns a token that is cancelled at the next restart of the embedded member. Other members have none.
///
/// If the token was taken before a request, and is not cancelled after it, its member has served that request.
pub(super) fn next_restart(member: Option<&Local>) -> CancellationToken {
    match member {
        Some(Local::Restarting(slot)) => slot.next_restart(),
        _ => CancellationToken::new(),
    }
}

/// The error of a watch whose member was replaced.
pub(super) fn restarted() -> Error {
    Error::Unavailable("the member has started again".to_owned())
}

/// Returns a task that outlives its call. Its panic stops the embedded member, if there is one.
pub(super) fn supervisor_task(
    member: Option<&Local>,
    name: &'static str,
    work: BoxFuture<'static, ()>,
) -> BoxFuture<'static, ()> {
    match member {
        Some(Local::Fixed(member, _)) => member.span.in_scope(|| member.handle.supervisor().task(name, work)),
        Some(Local::Restarting(slot)) => slot.span.in_scope(|| slot.supervisor.task(name, work)),
        None => work,
    }
}

/// Runs work that waits through outages, until the embedded member ends, if there is one.
pub(super) async fn until_stopped<T>(
    member: Option<Local>,
    work: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    let Some(member) = member else { return work.await };
    tokio::select! {
        end = member.ended() => Err(Error::Stopped(end)),
        result = work => result.map_err(|error| member.end().map_or(error, Error::Stopped)),
    }
}

pub(super) async fn read(handle: &Handle, key: &str, stale: bool, depth: Depth) -> Result<Lookup, Error> {
    let view = handle.read_for_program(!stale).await.map_err(|error| Error::from_member(&error, false))?;
    let key = Key::parse(key.as_bytes());
    let node = match view.store.get(&key) {
        Ok(node) => node,
        Err(error) => return Ok(Lookup::Missing { reason: Error::from(&error), index: view.store.index() }),
    };
    let clock = handle.clock();
    let is_short = depth == Depth::Node || view.store.node_count() <= SMALL_STORE_NODES;
    let list = move || {
        let visible = |child: store::Node| (!child.path().hidden_below(&key)).then(|| convert(&child, clock));
        let nodes = match depth {
            Depth::Node => Vec::new(),
            Depth::Children => view.store.children(&key).filter_map(visible).collect(),
            Depth::Descendants => view.store.descendants(&key).filter_map(visible).collect(),
        };
        Lookup::Found(Read { node: convert(&node, clock), nodes, index: view.store.index() })
    };
    match tokio::runtime::Handle::try_current() {
        Ok(runtime) if !is_short => {
            runtime.spawn_blocking(list).await.map_err(|error| Error::of_task(&error))
        }
        _ => Ok(list()),
    }
}

pub(super) async fn write(member: &Access, write: Write) -> Result<Node, Error> {
    check_size(write.value.as_deref().unwrap_or_default(), member.front.config().limits.max_body_bytes)?;
    let key = Key::parse(write.key.as_bytes());
    let ttl = write.ttl.map(|ttl| ttl.as_millis().max(1) as u64);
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
    let event = apply(&member.handle, command).await?;
    Ok(event.node)
}

/// Applies the limit of the client port, which counts the value in its encoding for a form.
fn check_size(value: &str, bytes_max: usize) -> Result<(), Error> {
    // The encoding at most triples the size.
    if value.len() > bytes_max / 4 && v2_client::form([("value", value)]).len() > bytes_max {
        return Err(Error::Invalid(format!(
            "the request is larger than max_request_bytes, which is {bytes_max}"
        )));
    }
    Ok(())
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

/// Deletes an empty directory, or a value. Returns the deleted node.
pub(super) async fn delete_dir(handle: &Handle, key: &str) -> Result<Node, Error> {
    let event =
        apply(handle, Command::Delete { key: Key::parse(key.as_bytes()), dir: true, recursive: false })
            .await?;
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

/// Starts a watch after this index. It ends after an error.
pub(super) fn watch(
    member: &Access,
    key: &str,
    recursive: bool,
    after: u64,
) -> Result<BoxStream<'static, Result<Event, Error>>, Error> {
    let events = stream::try_unfold(begin_watch(&member.handle, key, recursive, after)?, |mut watch| async {
        Ok(Some((next_event(&mut watch).await?, watch)))
    });
    Ok(read_ahead(events.boxed(), &member.span, |error| Err(Error::of_task(error))))
}

pub(super) fn begin_watch(handle: &Handle, key: &str, recursive: bool, after: u64) -> Result<Watch, Error> {
    let request = WatchRequest {
        key: Key::parse(key.as_bytes()),
        recursive,
        stream: true,
        since: after.saturating_add(1),
    };
    handle.watch(request).map_err(|error| Error::from(&error))
}

pub(super) async fn next_event(watch: &mut Watch) -> Result<Event, Error> {
    match watch.next().await {
        Some(WatchItem::Event(item)) => Ok(event(&item.event, item.clock)),
        Some(WatchItem::Lagged { delivered }) => {
            Err(Error::EventsLost(format!("the watcher was too slow, and got events up to {delivered}")))
        }
        None => Err(Error::from_member(&BackendError::Stopped, false)),
    }
}

pub(super) fn new_discovery_url(member: &Access, size: u32) -> BoxFuture<'_, Result<String, Error>> {
    Box::pin(async move {
        let config = member.front.config();
        // The announced URLs come last.
        let Some(base) = config.browsers.client_urls.last().filter(|_| config.apis.enable_v2) else {
            return Err(Error::Invalid("a discovery service needs a client port with the v2 API".to_owned()));
        };
        let token = member.front.new_token(size).await.map_err(|error| Error::from_member(&error, false))?;
        Ok(format!("{base}/{token}"))
    })
}

pub(super) fn members(handle: &Handle) -> Vec<Member> {
    handle.summary().members.values().cloned().collect()
}

pub(super) fn leader(handle: &Handle) -> Result<Member, Error> {
    let leader = handle.summary().members.get(&handle.status().condition.leader).cloned();
    leader.ok_or_else(|| Error::from_member(&BackendError::NoLeader, false))
}

pub(super) fn add_member(handle: &Handle, peer_urls: Vec<String>) -> BoxFuture<'_, Result<Member, Error>> {
    Box::pin(async move {
        let peer_urls = check_peer_urls(peer_urls).map_err(Error::Invalid)?;
        let id = Handle::new_member_id(&peer_urls);
        change_members(handle, MemberChange::Add { id, peer_urls, standby: false }).await
    })
}

pub(super) fn change_members(handle: &Handle, change: MemberChange) -> BoxFuture<'_, Result<Member, Error>> {
    Box::pin(async move { Ok(handle.change_members(change).await?) })
}

pub(super) fn finish_upgrade(handle: &Handle) -> BoxFuture<'_, Result<bool, Error>> {
    Box::pin(async move {
        handle.finish_upgrade().await.map_err(|error| Error::from_member(&error, true))?;
        let summary = handle.summary();
        Ok(summary.enabled_version >= summary.newest_version)
    })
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
        value: node.value().map_or_default(text),
        dir: node.is_dir(),
        ttl: node
            .deadline()
            .map(|deadline| Duration::from_millis(deadline.0.saturating_sub(clock.cluster.0))),
        created_index: node.created(),
        modified_index: node.modified(),
    }
}
