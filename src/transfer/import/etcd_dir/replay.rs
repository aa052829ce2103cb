//! Applies the log entries of an etcd to a store of ours.
//!
//! A request that failed in etcd fails here too, and changes nothing.

use super::members::{self, MEMBER_CHANGE};
use super::wal::REQUEST;
use crate::proto::etcd::{Entry, InternalRaftRequest, Request};
use crate::store::{ClusterTime, Command, Compare, Key, Store};
use bytes::Bytes;
use prost::Message as _;

/// etcd creates a key without a TTL if it would expire before 2000-01-01, in nanoseconds since 1970.
const DEADLINE_MIN: i64 = 946_684_800_000_000_000;

/// The version of the cluster.
const VERSION: &str = "/0/version";

#[derive(Debug)]
pub(super) struct Replay {
    pub store: Store,
    /// The time in the last `SYNC` request, if the leader has sent one since there are keys with a TTL.
    pub time: Option<ClusterTime>,
    names: InOrderNames,
    /// Number of requests for in-order keys.
    pub in_order: usize,
    /// Whether the last version that these entries announce has no v2 API.
    pub is_v3_only: bool,
}

/// How etcd names the keys that a POST creates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum InOrderNames {
    /// With leading zeros, since etcd 2.2.
    Padded,
    Plain,
}

impl Replay {
    pub(super) fn run(store: Store, entries: &[Entry], names: InOrderNames) -> Result<Self, String> {
        let mut replay = Self { store, time: None, names, in_order: 0, is_v3_only: false };
        for entry in entries {
            replay
                .apply(entry.clone())
                .map_err(|reason| format!("entry {} is invalid: {reason}", entry.index))?;
        }
        Ok(replay)
    }

    /// Whether the version of the cluster begins with this text in the end. etcd 2.0 stores none.
    pub(super) fn has_version(&self, prefix: &str) -> bool {
        let version = self.store.node(&Key::parse(VERSION.as_bytes())).and_then(|node| node.value());
        version.unwrap_or(b"2.0.0").starts_with(prefix.as_bytes())
    }

    /// Gives an in-order key the name that this etcd has chosen.
    fn with_name(&mut self, command: Command) -> Command {
        self.in_order += usize::from(matches!(command, Command::CreateInOrder { .. }));
        match command {
            Command::CreateInOrder { key, value, dir, ttl } if self.names == InOrderNames::Plain => {
                let key = key.child((self.store.index() + 1).to_string().as_bytes());
                Command::Create { key, value, dir, ttl, refresh: false }
            }
            command => command,
        }
    }

    fn apply(&mut self, entry: Entry) -> Result<(), String> {
        match entry.r#type {
            REQUEST if entry.data.is_empty() => Ok(()),
            REQUEST => self.request(entry.data).map_err(|error| error.to_string()),
            MEMBER_CHANGE => members::apply(&mut self.store, entry.data),
            other => Err(format!("it has the unknown type {other}")),
        }
    }

    fn request(&mut self, data: Bytes) -> Result<(), prost::DecodeError> {
        // etcd distinguishes the two messages in the same way: the method is no valid `v2` request.
        let request = match InternalRaftRequest::decode(data.clone()) {
            Ok(InternalRaftRequest { v2: Some(request), .. }) => request,
            Ok(request) => {
                if let Some(set) = &request.cluster_version_set {
                    self.is_v3_only = lacks_v2(&set.version);
                }
                if request.cluster_version_set.is_some() || request.cluster_member_attr_set.is_some() {
                    members::write(&mut self.store, VERSION, "");
                }
                return Ok(());
            }
            Err(_) => Request::decode(data)?,
        };
        if &*request.method == b"SYNC" {
            let time = ClusterTime(u64::try_from(request.time).unwrap_or(0));
            self.store.expire(time, usize::MAX);
            self.time = Some(time);
        } else if let Some(command) = command(request) {
            if self.store.ttl_count() == 0 {
                self.time = None;
            }
            let command = self.with_name(command);
            // Time 0, so that the TTL is the deadline.
            let _ = self.store.apply(ClusterTime(0), &command);
        }
        Ok(())
    }
}

fn lacks_v2(version: &str) -> bool {
    let mut numbers = version.split('.').map(|number| number.parse::<u32>().ok());
    numbers.next().flatten().zip(numbers.next().flatten()).is_some_and(|release| release >= (3, 6))
}

/// The command for a request; `None` if it changes nothing.
fn command(request: Request) -> Option<Command> {
    let Request { value, dir, recursive, expiration, .. } = request;
    let key = Key::parse(&request.path);
    let has_condition = !request.prev_value.is_empty() || request.prev_index > 0;
    let compare = Compare { prev_value: request.prev_value, prev_index: request.prev_index };
    let refresh = request.refresh.unwrap_or(false);
    let ttl = (expiration != 0).then(|| u64::try_from(expiration).unwrap_or(0));
    let ttl_if_new = ttl.filter(|_| expiration >= DEADLINE_MIN);
    // The root of the client's keys cannot be changed, only its children.
    let is_root = matches!(key.as_bytes(), b"/" | b"/0" | b"/1");
    match (&*request.method, request.prev_exist) {
        (b"POST", _) => Some(Command::CreateInOrder { key, value, dir, ttl: ttl_if_new }),
        _ if is_root => None,
        (b"PUT", Some(false)) => Some(Command::Create { key, value, dir, ttl: ttl_if_new, refresh }),
        (b"PUT", _) if has_condition => Some(Command::CompareAndSwap { key, compare, value, ttl, refresh }),
        (b"PUT", Some(true)) => Some(Command::Update { key, value, ttl, refresh }),
        (b"PUT", None) => Some(Command::Set { key, value, dir, ttl: ttl_if_new, refresh }),
        (b"DELETE", _) if has_condition => Some(Command::CompareAndDelete { key, compare }),
        (b"DELETE", _) => Some(Command::Delete { key, dir, recursive }),
        _ => None,
    }
}
