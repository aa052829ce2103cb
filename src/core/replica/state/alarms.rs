//! Alarms that an operator has raised, and the writes that they refuse.
//!
//! Each alarm is an empty file `/_etcd/alarms/KIND-MEMBER`, which ordinary commands of the v2 API set and
//! delete. So it is replicated and backed up like any key, and applying an entry does not depend on it.
//! The leader enforces it before the log, see `requests::alarms`.

use super::{codec, codec_v3};
use crate::proto::command::migration_step::Step;
use crate::proto::command::request::Body;
use crate::store::{Command, Key, Store, v3};
use bytes::Bytes;
use std::sync::LazyLock;

static DIRECTORY: LazyLock<Key> = LazyLock::new(|| Key::parse(b"/_etcd/alarms"));

/// The kinds of etcd's alarms, with their numbers in its API. The greater one refuses more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AlarmKind {
    /// Refuses all writes except deletes and renewals.
    NoSpace = 1,
    /// Refuses all writes except renewals, and stops expiry.
    Corrupt = 2,
}

impl AlarmKind {
    const ALL: [Self; 2] = [Self::NoSpace, Self::Corrupt];

    /// The alarm with this number in the v3 API.
    pub fn from_number(number: i32) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| *kind as i32 == number)
    }

    /// The name of the alarm in etcd.
    pub fn name(self) -> &'static str {
        match self {
            Self::NoSpace => "NOSPACE",
            Self::Corrupt => "CORRUPT",
        }
    }

    /// Whether this alarm refuses a request. As in etcd, members and users can still be changed.
    pub(crate) fn refuses(self, body: &Body, store: &Store) -> bool {
        match body {
            Body::Write(write) => {
                codec::decode(write).is_some_and(|command| self.refuses_v2(&command, store))
            }
            Body::WriteV3(write) => {
                codec_v3::decode(write.clone()).is_some_and(|write| self.refuses_v3(&write.command))
            }
            Body::Migration(migration) => matches!(migration.step, Some(Step::Import(_))),
            _ => false,
        }
    }

    fn refuses_v2(self, command: &Command, store: &Store) -> bool {
        match command {
            _ if RaisedAlarm::owns(command.key()) => false,
            Command::Delete { .. } | Command::CompareAndDelete { .. } => self == Self::Corrupt,
            _ => !store.is_renewal(command),
        }
    }

    /// A transaction counts as its worst branch.
    fn refuses_v3(self, command: &v3::Command) -> bool {
        match command {
            v3::Command::KeepAlive(_) => false,
            v3::Command::Grant { .. } => true,
            _ if self == Self::Corrupt => true,
            v3::Command::Txn(txn) => txn.any(&|op| matches!(op, v3::Op::Put(_))),
            v3::Command::Compact(_) | v3::Command::Revoke(_) => false,
        }
    }
}

/// An alarm that an operator has raised. It concerns the whole cluster, whichever member it names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RaisedAlarm {
    /// What it refuses.
    pub kind: AlarmKind,
    /// The ID that the operator has given. As in etcd, it need not belong to a member.
    pub member: u64,
}

impl RaisedAlarm {
    /// Returns the alarms in a store.
    pub fn all(store: &Store) -> Vec<Self> {
        if store.node(&DIRECTORY).is_none() {
            return Vec::new();
        }
        store.children(&DIRECTORY).filter_map(|node| Self::of(&node.to_key())).collect()
    }

    /// Whether a key is reserved for alarms. Clients must not write it.
    pub fn owns(key: &Key) -> bool {
        DIRECTORY.contains(key)
    }

    /// Returns the alarm that a request changes, and whether it raises it.
    pub(crate) fn changed_by(body: &Body) -> Option<(Self, bool)> {
        let Body::Write(write) = body else { return None };
        let command = write.key.starts_with(DIRECTORY.as_bytes()).then(|| codec::decode(write))??;
        Some((Self::of(command.key())?, matches!(command, Command::Set { .. })))
    }

    fn of(key: &Key) -> Option<Self> {
        let (name, member) = str::from_utf8(key.name()).ok()?.split_once('-')?;
        let kind = AlarmKind::ALL.into_iter().find(|kind| kind.name() == name)?;
        // Another spelling of the ID could not be disarmed.
        Some(Self { kind, member: u64::from_str_radix(member, 16).ok()? }).filter(|alarm| alarm.key() == *key)
    }

    fn key(self) -> Key {
        DIRECTORY.child(format!("{}-{:016x}", self.kind.name(), self.member).as_bytes())
    }

    /// The command that raises this alarm.
    pub fn raise(self) -> Command {
        Command::Set { key: self.key(), value: Bytes::new(), dir: false, ttl: None, refresh: false }
    }

    /// The command that ends this alarm.
    pub fn disarm(self) -> Command {
        Command::Delete { key: self.key(), dir: true, recursive: true }
    }
}
