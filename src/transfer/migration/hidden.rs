//! Finds the hidden keys of the etcd, which lists one only if it is asked for exactly that path.
//!
//! The copier learns their paths from `--also`, from events, and from the requests of clients. Any member may get
//! such a request, so it leaves a *note* in the copy: a key whose value is the path. The copier copies that path, and
//! removes the note. A member answers only after the note is committed, so each later cut-over finds it.

use super::compare::is_copied;
use super::continuity::has_lost_source;
use super::etcd::Etcd;
use crate::member::{BackendError, Consistency, Handle};
use crate::replica::{Import, ImportedNode, MigrationStep};
use crate::store::{Key, Store};
use std::collections::BTreeSet;
use std::sync::LazyLock;
use xxhash_rust::xxh3::xxh3_128;

/// The beginning of the key of each note.
static NOTES: LazyLock<Key> = LazyLock::new(|| Key::parse(b"/_quorate-copy-"));

/// The keys and directories on the way to `key` whose names are hidden, from the root down.
pub(super) fn hidden_parts(key: &Key) -> impl DoubleEndedIterator<Item = Key> {
    key.ancestors().chain([key.clone()]).filter(|part| part.name().starts_with(b"_") && is_copied(part))
}

fn is_note(key: &[u8]) -> bool {
    key.starts_with(NOTES.as_bytes())
}

/// The hidden keys in the copy. A listing of a directory does not contain them, so each needs a
/// listing of its own.
pub(super) fn hidden_keys(store: &Store) -> impl Iterator<Item = Key> {
    store
        .nodes()
        .map(|node| node.to_key())
        .filter(|key| key.name().starts_with(b"_") && !is_note(key.as_bytes()))
}

/// The key of each note, and the path that it names.
pub(super) fn notes(store: &Store) -> impl Iterator<Item = (Key, Key)> {
    let notes = store.nodes_after(&NOTES).take_while(|node| is_note(node.key()));
    notes.filter_map(|node| Some((node.to_key(), Key::parse(node.value()?))))
}

/// The hidden directories that events have named. An event shows only one of their keys.
#[derive(Default)]
pub(super) struct Named {
    known: BTreeSet<Key>,
    pub(super) unlisted: BTreeSet<Key>,
}

impl Named {
    pub(super) fn add_event(&mut self, key: &Key, is_dir: bool) {
        let directories = hidden_parts(key).filter(|part| is_dir || part != key);
        self.unlisted.extend(directories.filter(|part| self.known.insert(part.clone())));
    }
}

/// Makes the copier copy the hidden parts of a key that a client has named. `exists` says that the etcd has just
/// shown the key.
pub(crate) async fn keep_hidden(member: &Handle, etcd: &Etcd, key: &Key, exists: bool) {
    let Some(path) = hidden_parts(key).next_back() else { return };
    // The request itself does not fail, because the etcd still serves it. The next one tries again.
    if let Err(error) = add_note(member, etcd, &path, exists).await {
        tracing::warn!(%error, "cannot add a hidden key of the etcd to the copy");
    }
}

async fn add_note(member: &Handle, etcd: &Etcd, path: &Key, mut exists: bool) -> Result<(), BackendError> {
    let note = Key::parse(format!("{}{:032x}", *NOTES, xxh3_128(path.as_bytes())).as_bytes());
    let mut tried = None;
    loop {
        let view = member.read(Consistency::Local).await?;
        let missing =
            hidden_parts(path).find(|part| !view.store.contains(part) && !view.store.contains(&note));
        let migration = view.summary.migration.clone().filter(|it| !it.is_finished() && !has_lost_source(it));
        drop(view);
        let Some((missing, migration)) = missing.zip(migration) else { return Ok(()) };
        // An import counts unless another copier has claimed the migration before it.
        if tried.replace(migration.copier) == Some(migration.copier) {
            return Ok(());
        }

        // Requests for keys that do not exist must not fill the log.
        exists = exists || etcd.get(&missing.to_string(), "").await.is_ok_and(|it| it.status().is_success());
        if !exists {
            return Ok(());
        }

        // With the TTL, a note that is too late for the cut-over ends by itself.
        let node = ImportedNode {
            key: note.to_bytes(),
            value: path.to_bytes(),
            ttl_plus_one: 1,
            ..ImportedNode::default()
        };
        let (copier, is_complete) = (migration.copier, migration.is_complete);
        member
            .migrate(MigrationStep::Import(Import {
                copier,
                is_complete,
                nodes: vec![node],
                ..Import::default()
            }))
            .await?;
    }
}
