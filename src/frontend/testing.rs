//! A backend for tests and benchmarks of the HTTP server: the real store behind a lock, without a
//! log and without peers.

use super::http::route::{Route, route};
use super::v2::keys::params::{self, KeysMethod};
use super::v2::keys::render;
use crate::auth::Auth;
use crate::member::{
    Alarm, Backend, BackendError, ClockReading, Consistency, Member, MembersError, Status, Summary, Traffic,
    View, Watch, WatchEvent, WatchItem, WatchRequest, Written,
};
use crate::replica::{ChangeError, MemberChange};
use crate::store::{
    ClusterTime, Command, ErrorCode, Event, HistoryLimits, Outcome, Store, StoreError, WatcherHub, WatcherId,
};
use bytes::Bytes;
use hyper::Method;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant, SystemTime};
use tokio::sync::{mpsc, watch};

/// The id of the member.
const MEMBER: u64 = 0x99c4_081e_d0ff_5f2e;
/// The Raft term.
const TERM: u64 = 2;

/// Serves the requests in `data` without a socket, and checks the responses. See `pipeline_tests`.
#[cfg(feature = "fuzzing")]
pub fn run_requests(data: &[u8]) {
    super::pipeline_tests::run(data);
}

/// A cluster with a single member. Clones share its state.
#[derive(Clone, Debug)]
pub struct SingleMember(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    state: Mutex<State>,
    members: Arc<BTreeMap<u64, Member>>,
    announced: watch::Sender<bool>,
    started: (Instant, SystemTime),
}

#[derive(Debug)]
struct State {
    store: Store,
    hub: WatcherHub,
    watchers: BTreeMap<WatcherId, Watcher>,
    raft_index: u64,
    expired: u64,
    /// The error that writes and linearizable reads return.
    failure: Option<BackendError>,
    traffic: Traffic,
    /// The id of the leader.
    leader: u64,
    auth: Arc<Auth>,
    knows_users: bool,
}

#[derive(Debug)]
struct Watcher {
    since: u64,
    queue: mpsc::UnboundedSender<WatchItem>,
}

/// Renders an event at a fixed time. For benchmarks.
#[must_use]
pub fn render(event: &Event) -> Bytes {
    let clock = ClockReading { cluster: event.time, wall: SystemTime::UNIX_EPOCH };
    render::event(event, &clock, false).into_bytes()
}

/// Parses a PUT of a form, and returns whether it is valid. For benchmarks.
#[must_use]
pub fn parse_put(path: &str, form: &Bytes) -> bool {
    match route(&Method::PUT, path, None) {
        Ok(Route::Keys(key)) => params::parse(KeysMethod::Put, key, "", form).is_ok(),
        _ => false,
    }
}

impl SingleMember {
    /// Starts an empty member with this client URL. Must be called in a tokio runtime, on which a
    /// task expires keys.
    #[must_use]
    pub fn start(client_url: &str, limits: HistoryLimits) -> Self {
        let member = Member {
            id: MEMBER,
            name: "m1".into(),
            peer_urls: vec!["http://127.0.0.1:7001".into()],
            client_urls: vec![client_url.into()],
            learner: false,
        };
        let state = State {
            store: Store::new(limits),
            hub: WatcherHub::new(),
            watchers: BTreeMap::new(),
            raft_index: 0,
            expired: 0,
            failure: None,
            traffic: Traffic::default(),
            leader: MEMBER,
            auth: Arc::default(),
            knows_users: true,
        };
        let shared = Arc::new(Shared {
            state: Mutex::new(state),
            members: Arc::new(BTreeMap::from([(MEMBER, member)])),
            announced: watch::Sender::new(true),
            started: (Instant::now(), SystemTime::now()),
        });
        let weak = Arc::downgrade(&shared);
        tokio::spawn(async move {
            while let Some(shared) = weak.upgrade() {
                Self(shared).expire();
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        });
        Self(shared)
    }

    /// Makes all writes and linearizable reads fail, or succeed again.
    pub fn fail_with(&self, failure: Option<BackendError>) {
        self.state().failure = failure;
    }

    /// Sets the traffic with other members.
    pub fn set_traffic(&self, traffic: Traffic) {
        self.state().traffic = traffic;
    }

    /// Sets the id of the leader; 0 if there is none.
    pub fn set_leader(&self, leader: u64) {
        self.state().leader = leader;
    }

    /// Sets whether the cluster knows the client URLs of the member. It does at the start.
    pub fn set_announced(&self, announced: bool) {
        self.0.announced.send_replace(announced);
    }

    /// Sets whether the member knows the users of the cluster. It does at the start.
    pub fn set_knows_users(&self, knows_users: bool) {
        self.state().knows_users = knows_users;
    }

    /// Number of watchers.
    #[must_use]
    pub fn watchers(&self) -> usize {
        self.state().hub.len()
    }

    /// Ends all watches with an item, like a member whose watchers are too slow or that installs a
    /// snapshot.
    pub fn end_watches(&self, item: &WatchItem) {
        let mut state = self.state();
        for (id, watcher) in std::mem::take(&mut state.watchers) {
            _ = watcher.queue.send(item.clone());
            state.hub.remove(id);
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn summary_of(&self, state: &State) -> Summary {
        let summary = Summary::of(&state.store, state.raft_index, TERM, Arc::clone(&self.0.members));
        Summary { auth: Arc::clone(&state.auth), ..summary }
    }

    fn expire(&self) {
        let clock = self.clock();
        let mut state = self.state();
        for outcome in state.store.expire(clock.cluster, usize::MAX) {
            state.expired += 1;
            state.notify(&outcome, clock);
        }
    }
}

impl State {
    fn notify(&mut self, outcome: &Outcome, clock: ClockReading) {
        let event =
            Arc::new(WatchEvent { event: Arc::clone(&outcome.event), clock, rendered: OnceLock::new() });
        let Self { hub, watchers, .. } = self;
        hub.for_each_match(outcome, |id| {
            if let Some(watcher) = watchers.get(&id).filter(|watcher| watcher.since <= event.event.index) {
                _ = watcher.queue.send(WatchItem::Event(Arc::clone(&event)));
            }
        });
    }
}

impl Backend for SingleMember {
    type Watch = QueuedWatch;

    async fn write(&self, command: Command) -> Result<Written, BackendError> {
        command.check_size()?;
        let clock = self.clock();
        let mut state = self.state();
        if let Some(failure) = &state.failure {
            return Err(failure.clone());
        }
        state.raft_index += 1;
        let outcome = state.store.apply(clock.cluster, &command)?;
        state.notify(&outcome, clock);
        Ok(Written { event: outcome.event, raft_index: state.raft_index, raft_term: TERM })
    }

    async fn write_for_client(&self, command: Command, auth_revision: u64) -> Result<Written, BackendError> {
        {
            let state = self.state();
            if state.auth.enabled && state.auth.revision != auth_revision {
                let index = state.store.index();
                return Err(StoreError::new(ErrorCode::Unauthorized, "the rights have changed", index).into());
            }
        }
        self.write(command).await
    }

    async fn change_auth(&self, auth: Auth) -> Result<bool, BackendError> {
        let mut state = self.state();
        let is_next = auth.revision == state.auth.revision + 1;
        if is_next {
            state.auth = Arc::new(auth);
        }
        Ok(is_next)
    }

    fn knows_users(&self) -> bool {
        self.state().knows_users
    }

    /// Rejects every change.
    async fn change_members(&self, change: MemberChange) -> Result<Member, MembersError> {
        if let Some(failure) = &self.state().failure {
            return Err(failure.clone().into());
        }
        Err(match change {
            MemberChange::Add { .. } => ChangeError::TooMany,
            MemberChange::Remove { id: MEMBER } => ChangeError::LastVoter,
            _ => ChangeError::NotFound,
        }
        .into())
    }

    async fn finish_upgrade(&self) -> Result<(), BackendError> {
        Ok(())
    }

    fn new_member_id(&self, _peer_urls: &[String]) -> u64 {
        MEMBER + 1
    }

    async fn read(&self, consistency: Consistency) -> Result<Arc<View>, BackendError> {
        let state = self.state();
        match (&state.failure, consistency) {
            (Some(failure), Consistency::Linearizable | Consistency::FailFast) => Err(failure.clone()),
            _ => Ok(Arc::new(View::of(&state.store, self.summary_of(&state)))),
        }
    }

    fn summary(&self) -> Arc<Summary> {
        Arc::new(self.summary_of(&self.state()))
    }

    fn watch(&self, request: WatchRequest) -> Result<QueuedWatch, StoreError> {
        let clock = self.clock();
        let mut state = self.state();
        let registered_index = state.store.index();
        let (sender, receiver) = mpsc::unbounded_channel();
        let WatchRequest { key, recursive, stream, mut since } = request;
        while since > 0 && since <= registered_index {
            let found = state.store.history().scan(&key, recursive, since).map_err(|oldest| {
                let cause = format!("the requested history has been cleared [{oldest}/{since}]");
                StoreError::new(ErrorCode::EventIndexCleared, cause, registered_index)
            })?;
            let Some(event) = found else { break };
            since = event.index + 1;
            let event = WatchEvent { event, clock, rendered: OnceLock::new() };
            _ = sender.send(WatchItem::Event(Arc::new(event)));
            if !stream {
                break;
            }
        }
        let id = state.hub.insert(key, recursive);
        state.watchers.insert(id, Watcher { since, queue: sender });
        Ok(QueuedWatch { registered_index, returned: 0, receiver, id, member: self.clone() })
    }

    fn clock(&self) -> ClockReading {
        let (monotonic, wall) = self.0.started;
        let elapsed = Duration::from_millis(monotonic.elapsed().as_millis() as u64);
        ClockReading { cluster: ClusterTime(elapsed.as_millis() as u64), wall: wall + elapsed }
    }

    async fn announced(&self) {
        let _ = self.0.announced.subscribe().wait_for(|known| *known).await;
    }

    fn traffic(&self) -> Traffic {
        self.state().traffic.clone()
    }

    fn status(&self) -> Status {
        let state = self.state();
        let refuses_writes = matches!(state.failure, Some(BackendError::NoSpace | BackendError::Quota));
        Status {
            start_phase: String::new(),
            id: MEMBER,
            name: "m1".into(),
            cluster_id: 0x85d8_7e21_7079_8f0b,
            leader: state.leader,
            leader_uptime: self.0.started.0.elapsed(),
            leader_contact: (state.leader != 0).then_some(Duration::ZERO),
            can_stop: false,
            disk: crate::replica::DiskHealth::Normal,
            core_delay: Duration::ZERO,
            term: TERM,
            commit: state.raft_index,
            applied: state.raft_index,
            expired: state.expired,
            healthy: state.leader != 0 && (state.failure.is_none() || refuses_writes),
            free_disk_bytes: Some(1 << 30),
            alarms: refuses_writes.then_some(Alarm::WritesRefused).into_iter().collect(),
        }
    }
}

/// A watch on a [`SingleMember`].
#[derive(Debug)]
pub struct QueuedWatch {
    registered_index: u64,
    returned: u64,
    receiver: mpsc::UnboundedReceiver<WatchItem>,
    id: WatcherId,
    member: SingleMember,
}

impl Watch for QueuedWatch {
    fn registered_index(&self) -> u64 {
        self.registered_index
    }

    fn seen(&self) -> u64 {
        let state = self.member.state();
        if self.receiver.is_empty() { state.store.index() } else { self.returned }
    }

    async fn next(&mut self) -> Option<WatchItem> {
        let item = self.receiver.recv().await;
        if let Some(WatchItem::Event(event)) = &item {
            self.returned = event.event.index;
        }
        item
    }
}

impl Drop for QueuedWatch {
    fn drop(&mut self) {
        let mut state = self.member.state();
        state.watchers.remove(&self.id);
        state.hub.remove(self.id);
    }
}
