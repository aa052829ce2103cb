//! The discovery service: the real store behind the real rules. It keeps its keys through a restart.

use crate::discovery::registry::{Registration, Registry};
use crate::discovery::waiting_room::{ROOM_SUFFIX, Room};
use crate::fleet::{Token, TokenOwner};
use crate::frontend::judge_registry_write;
use crate::member::ids;
use crate::store::{ClusterTime, Command, Compare, HistoryLimits, Key, Node, REGISTRY, Store};
use bytes::Bytes;
use std::collections::BTreeMap;

/// A write that is on its way to the service.
#[derive(Clone, Debug)]
pub(super) enum Write {
    Register(u64, String),
    Update(u64, String),
    Room(Room, Option<u64>),
}

/// Who runs the service. Those of etcd have no rules and no waiting room.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Quorate,
    EtcdV3,
    /// The machines register with IDs that follow from their addresses.
    EtcdV2,
}

pub(super) struct Service {
    pub(super) kind: Kind,
    store: Store,
    now: ClusterTime,
    pub(super) size: usize,
    pub(super) round_trip_ms: u64,
    pub(super) down_until: u64,
    /// Writes of processes that have ended or have given up waiting.
    pub(super) late: Vec<Write>,
    /// The index at which each ID was first in the room.
    pub(super) arrivals: BTreeMap<u64, u64>,
    /// The first value of each registration.
    pub(super) created: BTreeMap<u64, String>,
    /// The index at which a list became final.
    pub(super) final_at: Option<u64>,
}

fn key(suffix: &str) -> Key {
    Key::parse(format!("{REGISTRY}token{suffix}").as_bytes())
}

fn create(key: Key, value: Bytes, ttl: Option<u64>) -> Command {
    Command::Create { key, value, dir: false, ttl, refresh: false }
}

impl Service {
    pub(super) fn new(kind: Kind, size: usize, round_trip_ms: u64) -> Self {
        let store = Store::new(HistoryLimits { events: 1, bytes: 1 << 10, v3_bytes: 1 << 10 });
        let (late, arrivals, now) = (Vec::new(), BTreeMap::new(), ClusterTime(0));
        let mut service = Self {
            kind,
            store,
            now,
            size,
            round_trip_ms,
            down_until: 0,
            late,
            arrivals,
            created: BTreeMap::new(),
            final_at: None,
        };
        assert!(service.execute(create(key("/_config/size"), size.to_string().into(), None)));
        service
    }

    pub(super) fn pass(&mut self, now: u64) {
        self.now = ClusterTime(now);
        self.store.expire(self.now, usize::MAX);
    }

    pub(super) fn is_up(&self) -> bool {
        self.now.0 >= self.down_until
    }

    pub(super) fn index(&self) -> u64 {
        self.store.index()
    }

    pub(super) fn registry(&self) -> Registry {
        let registration = |node: &Node| Registration {
            id: String::from_utf8_lossy(node.path().name()).into_owned(),
            value: String::from_utf8_lossy(&node.to_value()).into_owned(),
            created: node.created(),
        };
        let token = key("");
        let all = self.store.children(&token).map(|node| registration(&node));
        Registry::sorted("", self.size, all.filter(|it| !it.id.starts_with('_')).collect())
    }

    pub(super) fn owner(&self) -> Option<TokenOwner> {
        self.registry().owner(ids::cluster_id)
    }

    pub(super) fn token(&self) -> Token {
        self.owner().map_or(Token::Open, Token::Owned)
    }

    /// The room, and the index of its last change.
    pub(super) fn room(&self) -> Option<(Room, u64)> {
        let node = self.store.get(&key(ROOM_SUFFIX)).ok()?;
        Some((serde_json::from_slice(&node.to_value()).unwrap(), node.modified()))
    }

    /// The machine learns the result from its next read.
    pub(super) fn apply(&mut self, write: &Write) {
        if let Write::Register(id, value) = write {
            self.created.entry(*id).or_insert_with(|| value.clone());
        }
        let command = match write.clone() {
            Write::Register(id, value) => create(key(&format!("/{id:x}")), value.into(), None),
            Write::Update(id, value) => Command::Update {
                key: key(&format!("/{id:x}")),
                value: value.into(),
                ttl: None,
                refresh: false,
            },
            Write::Room(room, expected) => {
                let (key, value) = (key(ROOM_SUFFIX), serde_json::to_vec(&room).unwrap().into());
                let ttl = room.ttl_seconds().map(|seconds| seconds * 1000);
                match expected {
                    None => create(key, value, ttl),
                    Some(prev_index) => {
                        let compare = Compare { prev_value: Bytes::new(), prev_index };
                        Command::CompareAndSwap { key, compare, value, ttl, refresh: false }
                    }
                }
            }
        };
        if let (true, Write::Room(room, _)) = (self.execute(command), write) {
            for machine in &room.machines {
                self.arrivals.entry(machine.id).or_insert(self.store.index());
            }
            self.final_at = self.final_at.or(room.is_final.then(|| self.store.index()));
        }
    }

    fn execute(&mut self, command: Command) -> bool {
        if self.kind != Kind::Quorate {
            return self.store.apply(self.now, &command).is_ok();
        }
        let write = judge_registry_write(&self.store, command).expect("the rules allow what machines write");
        if let Some(first) = write.first {
            self.store.apply(self.now, &first).unwrap();
        }
        self.store.apply(self.now, &write.command).is_ok()
    }
}
