//! Encodes a backup in pieces, while it is sent.

use super::MAGIC;
use crate::member::{Handle, View};
use crate::proto::state::record::Body;
use crate::proto::state::{Head, Member, Membership, Record};
use crate::replica::{Healing, State, V3_VERSION, auth_record, membership_record, v3_head};
use crate::storage::Checksum;
use crate::store::Store;
use crate::transfer::tokens::{self, Tokens};
use bytes::{BufMut as _, Bytes, BytesMut};
use prost::Message as _;
use std::fmt;

/// A chunk is complete when it has at least this size, in bytes.
const CHUNK_BYTES: usize = 64 * 1024;

/// A backup of one state. Holds that state in memory until it is dropped.
pub(crate) struct BackupStream {
    records: Box<dyn Iterator<Item = Record> + Send + Sync>,
    checksum: Checksum,
    /// What was encoded but not returned.
    buffer: BytesMut,
    complete: bool,
}

impl fmt::Debug for BackupStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BackupStream").field("checksum", &self.checksum).finish_non_exhaustive()
    }
}

impl BackupStream {
    /// Starts a backup of this view.
    pub(crate) fn new(view: &View, member: &Handle, tokens: Tokens) -> Self {
        Self::with_tokens(head_of(view, member), view.store.clone(), tokens)
    }

    /// Starts a backup of the state of a member that does not run.
    pub(crate) fn of_state(state: State) -> Self {
        let head = Head {
            cluster_id: state.cluster_id,
            time_ms: state.time.0,
            store_index: state.store.index(),
            digest: state.store.digest(),
            membership: Some(membership_record(&state)),
            auth: (state.auth.revision > 0).then(|| auth_record(&state.auth)),
            command_version: state.command_version,
            limits: state.limits.to_records(),
            healing: state.healing.map(Healing::to_record),
            ..Head::default()
        };
        Self::with_head(head, state.store)
    }

    pub(crate) fn with_head(head: Head, store: Store) -> Self {
        Self::with_tokens(head, store, Tokens::Shown)
    }

    pub(crate) fn with_tokens(head: Head, store: Store, tokens: Tokens) -> Self {
        let v3 = v3_head(&store);
        let command_version = head.command_version.max(v3.map_or(0, |_| V3_VERSION));
        let head = Record { body: Some(Body::Head(Head { command_version, v3, ..head })) };
        Self {
            records: Box::new(std::iter::once(head).chain(tokens::pages(store, tokens))),
            checksum: Checksum::default(),
            buffer: BytesMut::from(MAGIC),
            complete: false,
        }
    }

    /// Returns the next chunk, or `None` at the end.
    pub(crate) fn next_chunk(&mut self) -> Option<Bytes> {
        while !self.complete && self.buffer.len() < CHUNK_BYTES {
            if let Some(record) = self.records.next() {
                let start = self.append(&record);
                self.checksum.add(&self.buffer[start..]);
            } else {
                self.append(&Record { body: Some(Body::Tail(self.checksum.tail())) });
                self.complete = true;
            }
        }
        (!self.buffer.is_empty()).then(|| self.buffer.split().freeze())
    }

    /// Appends a record and its length to the buffer. Returns the position of the record.
    fn append(&mut self, record: &Record) -> usize {
        let length = record.encoded_len();
        self.buffer.reserve(length + size_of::<u32>());
        self.buffer.put_u32_le(u32::try_from(length).expect("a value is smaller than 4 GiB"));
        let start = self.buffer.len();
        record.encode(&mut self.buffer).expect("there is enough space");
        start
    }
}

/// The head for a backup of this view, without the part for v3.
pub(crate) fn head_of(view: &View, handle: &Handle) -> Head {
    let member = |member: &crate::member::Member| Member {
        id: member.id,
        name: member.name.clone(),
        peer_urls: member.peer_urls.clone(),
        client_urls: member.client_urls.clone(),
        ..Member::default()
    };
    let members = view.summary.members.values().map(member).collect();
    Head {
        cluster_id: handle.status().cluster_id,
        time_ms: handle.clock().cluster.0,
        store_index: view.store.index(),
        digest: view.store.digest(),
        membership: Some(Membership {
            members,
            foundings: handle.foundings().to_vec(),
            ..Membership::default()
        }),
        // While authentication is disabled, everybody can request a backup, but nobody may see
        // the hashes of passwords.
        auth: view.summary.auth.enabled.then(|| auth_record(&view.summary.auth)),
        command_version: view.summary.enabled_version,
        limits: view.summary.limits.to_records(),
        healing: view.summary.healing.map(Healing::to_record),
        ..Head::default()
    }
}
