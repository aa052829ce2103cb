//! Encodes store commands for the log, and decodes them.
//!
//! A decoded command shares the memory of its entry. The store copies the keys and values that it
//! stores, so a value does not keep a whole entry in memory.

use crate::proto::command::{Operation, Write};
use crate::store::{Command, Compare, Key};
use bytes::Bytes;

/// The session of requests that the leader creates itself. No member has this session.
pub(crate) const NO_SESSION: u64 = 0;

/// Encodes a command.
pub(crate) fn encode(command: Command) -> Write {
    let mut write = Write::default();
    let operation = match command {
        // Commands that write a value, and may give it a TTL.
        Command::Set { key, value, dir, ttl, refresh } => {
            fill(&mut write, &key, value, ttl, refresh);
            write.directory = dir;
            Operation::Set
        }
        Command::Create { key, value, dir, ttl, refresh } => {
            fill(&mut write, &key, value, ttl, refresh);
            write.directory = dir;
            Operation::Create
        }
        Command::CreateInOrder { key, value, dir, ttl } => {
            fill(&mut write, &key, value, ttl, false);
            write.directory = dir;
            Operation::CreateInOrder
        }
        Command::Update { key, value, ttl, refresh } => {
            fill(&mut write, &key, value, ttl, refresh);
            Operation::Update
        }
        Command::CompareAndSwap { key, compare, value, ttl, refresh } => {
            fill(&mut write, &key, value, ttl, refresh);
            fill_compare(&mut write, compare);
            Operation::CompareAndSwap
        }

        // Deletions have neither.
        Command::Delete { key, dir, recursive } => {
            write.key = key.to_bytes();
            write.directory = dir;
            write.recursive = recursive;
            Operation::Delete
        }
        Command::CompareAndDelete { key, compare } => {
            write.key = key.to_bytes();
            fill_compare(&mut write, compare);
            Operation::CompareAndDelete
        }
    };
    write.operation = operation.into();
    write
}

fn fill(write: &mut Write, key: &Key, value: Bytes, ttl: Option<u64>, refresh: bool) {
    write.key = key.to_bytes();
    write.value = value;
    write.ttl_plus_one = ttl.map_or(0, |ms| ms.saturating_add(1));
    write.refresh = refresh;
}

fn fill_compare(write: &mut Write, compare: Compare) {
    write.prev_value = compare.prev_value;
    write.prev_index = compare.prev_index;
}

/// Decodes a command; `None` if this version does not know the operation.
pub(crate) fn decode(write: &Write) -> Option<Command> {
    let key = Key::from_clean(write.key.clone()).unwrap_or_else(|| Key::parse(&write.key));
    let value = || write.value.clone();
    let ttl = write.ttl_plus_one.checked_sub(1);
    let refresh = write.refresh;
    let dir = write.directory;
    let compare = || Compare { prev_value: write.prev_value.clone(), prev_index: write.prev_index };
    Some(match write.operation() {
        Operation::Unspecified => return None,
        Operation::Set => Command::Set { key, value: value(), dir, ttl, refresh },
        Operation::Create => Command::Create { key, value: value(), dir, ttl, refresh },
        Operation::CreateInOrder => Command::CreateInOrder { key, value: value(), dir, ttl },
        Operation::Update => Command::Update { key, value: value(), ttl, refresh },
        Operation::CompareAndSwap => {
            Command::CompareAndSwap { key, compare: compare(), value: value(), ttl, refresh }
        }
        Operation::Delete => Command::Delete { key, dir, recursive: write.recursive },
        Operation::CompareAndDelete => Command::CompareAndDelete { key, compare: compare() },
    })
}
