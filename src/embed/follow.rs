//! A live view of a directory.

use super::client::{Client, Connection};
use super::error::Error;
use super::operations::{Depth, Lookup, Read};
use super::retries::Retries;
use super::types::{Event, Node};
use super::view::View;
use super::view::update::{Asked, CONFIRM_INTERVAL, Change, FRESH, Freshness, Source, Step, Steps, follow};
use super::{local, remote};
use crate::store::Key;
use crate::v2_client::{Polled, Watcher};
use futures_util::future::BoxFuture;
use futures_util::stream::{self, Stream, StreamExt as _, TryStreamExt as _};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use tokio_stream::wrappers::WatchStream;

impl Client {
    /// Returns a live view of the keys below a directory, which need not exist yet.
    ///
    /// It contains neither directories nor hidden keys. Renewals are not changes, so the `ttl` of a
    /// key is not current. [`Client::keep_alive`] has an example.
    ///
    /// In the v2 API, each key of a transaction has its own index. The view of the v3 client shows
    /// them together, and also keeps up with more changes over a slow network. Over HTTP, this view
    /// reads the directory in one response of at most 512 MiB. The v3 view has no such limit.
    ///
    /// # Errors
    /// The call waits for a quorum; see [`follow_allow_stale`](Self::follow_allow_stale). Limit it with
    /// `tokio::time::timeout`. It fails if waiting cannot help, as with [`Error::PermissionDenied`] or [`Error::Stopped`].
    ///
    /// # Cancel safety
    /// Dropping the future ends the read, and leaves no task behind.
    pub async fn follow(&self, dir: impl Into<String>) -> Result<View<Node>, Error> {
        self.start_view(dir.into(), Freshness::Confirmed).await
    }

    /// Like [`follow`](Self::follow), but also starts without a quorum.
    ///
    /// The view begins with the keys of one member, which may be old. It [is stale](View::is_stale) until a
    /// quorum has confirmed it.
    ///
    /// # Errors
    /// As for [`follow`](Self::follow). The call waits until a member can be read.
    ///
    /// # Cancel safety
    /// Dropping the future ends the read, and leaves no task behind.
    pub async fn follow_allow_stale(&self, dir: impl Into<String>) -> Result<View<Node>, Error> {
        self.start_view(dir.into(), Freshness::Stale).await
    }

    fn start_view(&self, path: String, first_list: Freshness) -> BoxFuture<'_, Result<View<Node>, Error>> {
        Box::pin(follow(
            self.local(),
            Directory { client: self.clone(), path },
            first_list,
            Some(Retries::new("follow")),
        ))
    }
}

struct Directory {
    client: Client,
    path: String,
}

impl Source for Directory {
    type Item = Node;

    async fn list(&self, freshness: Freshness) -> Result<Step<Node>, Error> {
        let is_stale = freshness == Freshness::Stale;
        Ok(match self.client.look_up(&self.path, is_stale, Depth::Descendants).await? {
            Lookup::Found(Read { node, nodes, index }) => {
                let keys = nodes.into_iter().chain([node]).filter(|node| !node.dir);
                Step { changes: keys.map(put).collect(), position: index }
            }
            Lookup::Missing { index, .. } => Step { changes: Vec::new(), position: index },
        })
    }

    async fn position(&self) -> Result<u64, Error> {
        // The directory itself may be large, and the user may have no right outside of it.
        self.client.current_index(&format!("{}/_index", self.path)).await
    }

    /// Reports the position at intervals too.
    async fn steps(&self, after: u64, listed: Instant, asked: Asked) -> Result<Steps<Node>, Error> {
        let interval = CONFIRM_INTERVAL / 2;
        let events = match self.client.connection() {
            Connection::Member(member) => {
                let watch = local::begin_watch(&member.serving()?.handle, &self.path, true, after)?;
                let events =
                    stream::try_unfold((watch, asked.any), move |(mut watch, mut asked)| async move {
                        let next = tokio::select! {
                            biased;
                            event = local::next_event(&mut watch) => Next::Event(event?),
                            Ok(()) = asked.changed() => Next::NothingUpTo(watch.seen()),
                            () = tokio::time::sleep(interval) => Next::NothingUpTo(watch.seen()),
                        };
                        Ok(Some((next, (watch, asked))))
                    });
                events.boxed()
            }
            Connection::Http(client) => {
                let watcher = client.watcher_from(&self.path, true, after.saturating_add(1));
                let (copy, polling) = watch::channel(watcher.clone());
                let events = stream::try_unfold((watcher, listed), move |(mut watcher, heard)| {
                    // The view now has all earlier events.
                    copy.send_replace(watcher.clone());
                    async move {
                        let next = poll(&mut watcher, interval, heard).await?;
                        Ok(Some((next, (watcher, Instant::now()))))
                    }
                });
                stream::select(events, answers(asked.urgent, polling).map(Ok)).boxed()
            }
        };
        let dir = Key::parse(self.path.as_bytes());
        Ok(events.map_ok(move |next| step(&dir, next)).boxed())
    }
}

enum Next {
    Event(Event),
    NothingUpTo(u64),
}

/// Waits for an event for about `interval`. The previous response was `heard` at this time.
///
/// Each poll is a new request, which can reach a member that was wiped. The end of the old member
/// breaks a poll, unless its machine is gone or this process is paused. So silence is an error too.
async fn poll(watcher: &mut Watcher, interval: Duration, heard: Instant) -> Result<Next, Error> {
    let deadline = heard + FRESH;
    match timeout_at(deadline, watcher.next_within(interval)).await {
        Ok(polled) if Instant::now() < deadline => {
            match polled.map_err(|error| Error::from_http(error, false))? {
                Polled::Event(event) => Ok(Next::Event(remote::convert_event(*event)?)),
                Polled::NothingUpTo(index) => Ok(Next::NothingUpTo(index)),
            }
        }
        _ => Err(Error::Unavailable("the member was silent".to_owned())),
    }
}

/// Answers questions with a copy of the watcher that is `polling`, because ending its poll would close its connection.
fn answers(asked: watch::Receiver<()>, polling: watch::Receiver<Watcher>) -> impl Stream<Item = Next> {
    let questions = WatchStream::from_changes(asked).map(move |()| polling.borrow().clone());
    questions.filter_map(|watcher| Box::pin(watcher.quiet_until())).map(Next::NothingUpTo)
}

fn step(dir: &Key, next: Next) -> Step<Node> {
    let event = match next {
        Next::Event(event) => event,
        Next::NothingUpTo(position) => return Step { changes: Vec::new(), position },
    };
    let position = event.node.modified_index;
    let key = Key::parse(event.node.key.as_bytes());
    let changes = if dir.contains(&key) && key.hidden_below(dir) {
        Vec::new() // the history of an etcd has them
    } else if event.is_removal() {
        vec![
            Change::RemovePrefix(format!("{}/", event.node.key).into()),
            Change::Remove(event.node.key.into()),
        ]
    } else if event.node.dir {
        vec![Change::Remove(event.node.key.into())] // it may replace a key
    } else {
        vec![put(event.node)]
    };
    Step { changes, position }
}

fn put(node: Node) -> Change<Node> {
    Change::Put(node.key.clone().into(), node)
}
