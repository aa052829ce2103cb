//! Keeps a view current: lists the keys, applies their changes, and lists again after any failure.
//!
//! A silent watch looks like keys that do not change. So the task regularly reads the newest position
//! (an index or a revision) with a quorum, and the watch must report that it has reached it.
//!
//! A position says nothing if the cluster was wiped and has counted as far again. So a source fails
//! when it may have lost contact with its member, instead of continuing at the same position.

use super::{Snapshot, State, View};
use crate::embed::error::Error;
use crate::embed::local::{Local, next_restart, restarted, supervisor_task, until_stopped};
use crate::embed::retries::Retries;
use bytes::Bytes;
use futures_util::TryStreamExt as _;
use futures_util::stream::BoxStream;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

/// Time between two confirmations.
pub(crate) const CONFIRM_INTERVAL: Duration = Duration::from_secs(1);

/// How long a confirmation counts on a fast network. An ordinary election takes less.
pub(crate) const FRESH: Duration = Duration::from_secs(3);

/// Pause before the keys are listed again. It varies, because many views fail together.
const PAUSE_MS: std::ops::Range<u64> = 100..500;

/// How a view reads its keys.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Freshness {
    /// With a quorum.
    Confirmed,
    /// From the state of one member.
    Stale,
}

/// The keys of one API.
pub(crate) trait Source: Send + Sync + 'static {
    type Item: Clone + Send + Sync + 'static;

    /// Reads all keys.
    fn list(&self, freshness: Freshness) -> impl Future<Output = Result<Step<Self::Item>, Error>> + Send;

    /// Reads the newest position with a quorum.
    fn position(&self) -> impl Future<Output = Result<u64, Error>> + Send;

    /// Watches the keys, which were `listed` at this time. Soon after each question, a step
    /// reports the position.
    fn steps(
        &self,
        after: u64,
        listed: Instant,
        asked: Asked,
    ) -> impl Future<Output = Result<Steps<Self::Item>, Error>> + Send;
}

/// Makes the watch report its position.
#[derive(Clone, Debug, Default)]
pub(super) struct Ask {
    any: watch::Sender<()>,
    urgent: watch::Sender<()>,
}

impl Ask {
    pub(super) fn for_caller(&self) {
        self.any.send_replace(());
        self.urgent.send_replace(());
    }
}

/// The questions of an [`Ask`].
pub(crate) struct Asked {
    pub(crate) any: watch::Receiver<()>,
    /// Only those for which a caller waits. The others can wait for half of [`CONFIRM_INTERVAL`].
    pub(crate) urgent: watch::Receiver<()>,
}

pub(crate) type Steps<T> = BoxStream<'static, Result<Step<T>, Error>>;

/// All further changes up to a position.
pub(crate) struct Step<T> {
    pub(crate) changes: Vec<Change<T>>,
    pub(crate) position: u64,
}

pub(crate) enum Change<T> {
    Put(Bytes, T),
    Remove(Bytes),
    RemovePrefix(Bytes),
}

impl<T: Clone> Snapshot<T> {
    async fn after(mut self, step: Step<T>) -> Self {
        for change in step.changes {
            tokio::task::coop::consume_budget().await;
            match change {
                Change::Put(key, item) => _ = self.keys.insert(key, Arc::new(item)),
                Change::Remove(key) => _ = self.keys.remove(&key),
                Change::RemovePrefix(prefix) => {
                    while let Some((key, _)) =
                        self.keys.get_next(&prefix).filter(|(key, _)| key.starts_with(&prefix))
                    {
                        self.keys.remove(&key.clone());
                        tokio::task::coop::consume_budget().await;
                    }
                }
            }
        }
        self.position = self.position.max(step.position);
        self
    }
}

/// Reads the keys, and starts the task. Without `retries`, it fails if the first read does.
pub(in crate::embed) async fn follow<S: Source>(
    member: Option<Local>,
    source: S,
    first_list: Freshness,
    mut retries: Option<Retries>,
) -> Result<View<S::Item>, Error> {
    let (sender, state) = watch::channel(State {
        snapshot: Snapshot::empty(),
        version: 0,
        fresh_until: Instant::now(),
        end: None,
    });
    let ask = Ask::default();
    let updater = Updater { member: member.clone(), source, state: sender, ask: ask.clone() };
    let listed = async {
        loop {
            match (updater.list(first_list).await, &mut retries) {
                (Err(error), Some(retries)) => sleep(retries.pause(error)?).await,
                (listed, _) => return listed,
            }
        }
    };
    let listed = until_stopped(member.clone(), Box::pin(listed)).await?;
    let seen = {
        let state = state.borrow();
        (state.version, state.is_stale())
    };
    let followed = member.clone();
    let update = async move {
        tokio::select! {
            Err(end) = until_stopped(followed, Box::pin(updater.run(listed))) => {
                updater.state.send_modify(|state| state.end = Some(end));
            }
            () = updater.state.closed() => {}
        }
    };
    tokio::spawn(supervisor_task(member.as_ref(), "view", Box::pin(update)));
    Ok(View { state, ask, seen })
}

/// When a list has ended, and how long it took.
struct Listed {
    at: Instant,
    took: Duration,
    /// The list is only valid for the embedded member from which it was read.
    restart: CancellationToken,
}

struct Updater<S: Source> {
    member: Option<Local>,
    source: S,
    state: watch::Sender<State<S::Item>>,
    ask: Ask,
}

impl<S: Source> Updater<S> {
    async fn run(&self, first_list: Listed) -> Result<Infallible, Error> {
        let mut listed = Ok(first_list);
        loop {
            let Err(error) = match listed {
                Ok(listed) => self.watch(listed).await,
                Err(error) => Err(error),
            };
            if !error.is_transient() && !matches!(error, Error::EventsLost(_) | Error::Compacted) {
                return Err(error);
            }
            tracing::debug!(%error, "a view reads its keys again");
            sleep(Duration::from_millis(rand::random_range(PAUSE_MS))).await;
            listed = self.list(Freshness::Confirmed).await;
        }
    }

    /// Replaces the keys.
    async fn list(&self, freshness: Freshness) -> Result<Listed, Error> {
        let (sent, restart) = (Instant::now(), next_restart(self.member.as_ref()));
        let snapshot = Snapshot::empty().after(self.source.list(freshness).await?).await;
        self.publish(snapshot, true);
        if freshness == Freshness::Confirmed {
            self.confirmed(sent, sent.elapsed());
        }
        Ok(Listed { at: Instant::now(), took: sent.elapsed(), restart })
    }

    async fn watch(&self, listed: Listed) -> Result<Infallible, Error> {
        let asked = Asked { any: self.ask.any.subscribe(), urgent: self.ask.urgent.subscribe() };
        let mut snapshot = self.state.borrow().snapshot.clone();
        let (position, reached) = watch::channel(snapshot.position);
        let apply = async move {
            let mut steps = self.source.steps(snapshot.position, listed.at, asked).await?;
            while let Some(step) = steps.try_next().await? {
                let has_changes = !step.changes.is_empty();
                snapshot = snapshot.after(step).await;
                self.publish(snapshot.clone(), has_changes);
                position.send_replace(snapshot.position);
            }
            Err(Error::Unavailable("the watch has ended".to_owned()))
        };
        // A new list is worth its cost only if the watch is much further behind.
        let patience = FRESH + (listed.took * 2).min(FRESH * 20);
        tokio::select! {
            biased;
            () = listed.restart.cancelled() => {
                self.state.send_modify(|state| state.fresh_until = Instant::now());
                Err(restarted())
            }
            failed = self.confirm(reached, patience) => failed,
            failed = apply => failed,
        }
    }

    async fn confirm(
        &self,
        mut reached: watch::Receiver<u64>,
        patience: Duration,
    ) -> Result<Infallible, Error> {
        let is_stale = self.state.borrow().is_stale();
        let mut due = if is_stale { Instant::now() } else { Instant::now() + CONFIRM_INTERVAL };
        loop {
            sleep_until(due).await;
            let sent = Instant::now();
            due = sent + CONFIRM_INTERVAL;
            let known = *reached.borrow();
            let newest = match self.source.position().await {
                Err(error) if error.is_transient() => continue,
                newest => newest?,
            };
            let took = sent.elapsed();
            if newest < known {
                self.state.send_modify(|state| state.fresh_until = sent);
                return Err(Error::EventsLost("the cluster was replaced".to_owned()));
            }
            while *reached.borrow() < newest {
                if sent.elapsed() > took + patience {
                    return Err(Error::Unavailable("the watch is behind".to_owned()));
                }
                // An etcd ignores the question while the watch catches up.
                self.ask.any.send_replace(());
                _ = timeout(CONFIRM_INTERVAL / 2, reached.wait_for(|reached| *reached >= newest)).await;
            }
            self.confirmed(sent, took);
        }
    }

    fn publish(&self, mut snapshot: Snapshot<S::Item>, has_changes: bool) {
        // The old keys are freed outside of the lock, which readers need.
        self.state.send_modify(|state| {
            std::mem::swap(&mut state.snapshot, &mut snapshot);
            state.version += u64::from(has_changes);
        });
    }

    /// The view has everything that was written before `sent`. A read with a quorum `took` this long.
    fn confirmed(&self, sent: Instant, took: Duration) {
        self.state.send_modify(|state| state.fresh_until = sent + FRESH + FRESH.min(took * 3));
    }
}
