//! Decides what each step does to the present keys.

use crate::proto::undo::{Directory, Outcome, Step, StepResult, Steps, Version};
use crate::store::v3::{self, KeyRange, Op, Put, Relation, Target, Txn, tree_key};
use crate::store::{ClusterTime, Command, Compare, Key, Node, Store};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of steps in a request.
pub(crate) const BATCH_STEPS: usize = 1_000;

/// Maximum size of the steps in a request, unless there is only one, in bytes.
pub(crate) const BATCH_BYTES: usize = 512 << 10;

/// Maximum number of directories with a TTL that count for one key. Each takes a search.
const DIRECTORIES_MAX: usize = 64;

/// A write that fails if its key has changed since it was judged.
#[derive(Debug)]
pub(crate) enum Write {
    V2(Command),
    V3(Txn),
}

/// The result of a step if its write succeeds.
#[derive(Debug)]
pub(crate) struct Verdict {
    pub(crate) result: StepResult,
    /// With its size in bytes.
    pub(crate) write: Option<(Write, usize)>,
}

/// Returns a verdict for each step, and whether the history no longer reaches back to the preview.
/// `bytes_max` limits a key with its value.
pub(crate) fn judge(
    store: &Store,
    now: ClusterTime,
    steps: &Steps,
    bytes_max: usize,
    may_use_lease: &dyn Fn(i64) -> bool,
) -> (Vec<Verdict>, bool) {
    let (changed, is_history_short) = changes_after_preview(store, steps);
    let mut leases = BTreeMap::new();
    let verdicts = steps.steps.iter().map(|step| {
        let present = store.pair(&step.key);
        let mod_revision = present.map_or(0, Node::mod_revision);
        let has_changed =
            !steps.is_preview && (mod_revision != step.seen_mod_revision || changed.contains(&step.key[..]));
        let bytes = step.key.len() + step.wanted.as_ref().map_or(0, |wanted| wanted.value.len());
        let wanted = step.wanted.as_ref().map(|wanted| with_ended_directories(store, &step.key, wanted));
        let obstacle = |key: &Key| obstacle(store, key, steps.is_preview);
        let decided = match (&wanted, present) {
            (None, None) => Ok((Outcome::Equal, None)),
            (Some(wanted), Some(present)) if is_equal(wanted, present, has_ended(store, now, wanted)) => {
                Ok((Outcome::Equal, None))
            }
            _ if has_changed => Ok((Outcome::Conflict, None)),
            (None, Some(_)) => {
                let delete = Op::Delete(KeyRange::single(step.key.clone()));
                Ok((Outcome::Deleted, Some(if_unchanged(step, mod_revision, delete))))
            }
            _ if bytes > bytes_max => Err("it is larger than -max-request-bytes"),
            (Some(wanted), _) if !has_ended(store, now, wanted) => {
                let outcome = if present.is_some() { Outcome::Reverted } else { Outcome::Restored };
                if wanted.lease == 0
                    || *leases.entry(wanted.lease).or_insert_with(|| may_use_lease(wanted.lease))
                {
                    put(step, wanted, present, now, &obstacle).map(|write| (outcome, Some(write)))
                } else {
                    Err("its lease has keys that this user may not write")
                }
            }
            (Some(wanted), _) if steps.revives => {
                let permanent = Version { lease: 0, deadline_plus_one: 0, ..wanted.clone() };
                put(step, &permanent, present, now, &obstacle).map(|write| (Outcome::Revived, Some(write)))
            }
            (Some(_), _) => Ok((Outcome::Ended, None)),
        };
        let reason = decided.as_ref().err().map_or_default(ToString::to_string);
        let (outcome, write) = decided.unwrap_or((Outcome::Failed, None));
        let has_owner = present.is_some_and(|node| has_owner(store, node));
        let result = StepResult { outcome: outcome.into(), mod_revision, reason, has_owner };
        Verdict { result, write: write.map(|write| (write, bytes)) }
    });
    (verdicts.collect(), is_history_short)
}

/// Whether a program must renew this key, as it does for a lock or an announcement.
fn has_owner(store: &Store, node: &Node) -> bool {
    if node.is_leased() || node.expires() {
        return true;
    }
    let Some(key) = tree_key(Bytes::copy_from_slice(node.key())).filter(|_| !node.is_flat()) else {
        return false;
    };
    key.ancestors().take(DIRECTORIES_MAX).any(|dir| store.node(&dir).is_some_and(Node::expires))
}

/// The keys that the history shows as changed. A missing key has no revision, so only the history can
/// tell that it was created and deleted again.
fn changes_after_preview<'a>(store: &Store, steps: &'a Steps) -> (BTreeSet<&'a [u8]>, bool) {
    let missing = steps.steps.iter().filter(|step| step.seen_mod_revision == 0 && !steps.is_preview);
    let seen: BTreeMap<&[u8], i64> = missing.map(|step| (&step.key[..], step.seen_revision)).collect();
    let (Some(first), Some(last), Some(since)) =
        (seen.keys().next(), seen.keys().next_back(), seen.values().min())
    else {
        return (BTreeSet::new(), false);
    };
    let keys = KeyRange::new(first.to_vec().into(), [last, &b"\0"[..]].concat().into());
    // The earlier batches are in the history too, so a scan of it would make an undo quadratic.
    let revisions = store.revisions().changes_of(&keys, since.saturating_add(1));
    let events = revisions.flat_map(|later| later.all_events_in(&keys));
    let changed = events.filter_map(|event| {
        seen.get_key_value(event.node().key())
            .filter(|(_, seen)| event.revision > **seen)
            .map(|(key, _)| *key)
    });
    (changed.collect(), *since < store.revisions().earliest_undoable())
}

/// Gives a key the deadlines of those directories above it that no longer exist.
fn with_ended_directories(store: &Store, key: &Bytes, wanted: &Version) -> Version {
    let lives = |dir: &&Directory| {
        let path = tree_key(key.slice(..key.len().min(dir.path_len as usize)));
        path.and_then(|path| store.node(&path))
            .is_some_and(|node| node.is_dir() && node.created() == dir.created_index)
    };
    let ended = wanted
        .expiring_above
        .iter()
        .take(DIRECTORIES_MAX)
        .filter(|dir| !lives(dir))
        .map(|dir| dir.deadline_plus_one);
    let deadline = ended.chain([wanted.deadline_plus_one]).filter(|deadline| *deadline > 0).min();
    Version {
        deadline_plus_one: deadline.unwrap_or(0),
        expiring_above: Vec::new(),
        value: wanted.value.clone(),
        ..*wanted
    }
}

fn has_ended(store: &Store, now: ClusterTime, wanted: &Version) -> bool {
    (wanted.lease != 0 && store.lease(wanted.lease).is_none())
        || (1..=now.0.saturating_add(1)).contains(&wanted.deadline_plus_one)
}

/// An owner that has written the same value with a new lease or TTL keeps it.
fn is_equal(wanted: &Version, present: &Node, has_ended: bool) -> bool {
    let same_life = present.lease() == wanted.lease
        && (present.is_leased() || present.expires() == (wanted.deadline_plus_one > 0));
    present.value() == Some(&wanted.value[..]) && (has_ended || same_life)
}

fn if_unchanged(step: &Step, mod_revision: i64, op: Op) -> Write {
    let keys = KeyRange::single(step.key.clone());
    let compare = v3::Compare { keys, relation: Relation::Equal, target: Target::Mod(mod_revision) };
    Write::V3(Txn { compare: vec![compare], ..Txn::of(op) })
}

/// Says why a missing key has no place in the tree of v2.
fn obstacle(store: &Store, key: &Key, is_preview: bool) -> Option<&'static str> {
    // After a preview, the deletions before this step may remove a directory of v3, or a key.
    if store.node(key).is_some_and(|dir| !(is_preview && dir.is_by_v3())) {
        return Some("a directory has its name now; remove that, and undo again");
    }
    let is_key = |path: Key| store.node(&path).is_some_and(|node| !node.is_dir());
    (!is_preview && key.ancestors().take(DIRECTORIES_MAX).any(is_key))
        .then_some("a key has the name of its directory now; delete that key, and undo again")
}

/// Only the v2 API can write a TTL, and create a key that stays hidden.
fn put(
    step: &Step,
    wanted: &Version,
    present: Option<&Node>,
    now: ClusterTime,
    obstacle: &dyn Fn(&Key) -> Option<&'static str>,
) -> Result<Write, &'static str> {
    let value = wanted.value.clone();
    let ttl = wanted
        .deadline_plus_one
        .checked_sub(1)
        .filter(|_| wanted.lease == 0)
        .map(|deadline| deadline.saturating_sub(now.0));
    let must_hide = wanted.by_v2 && present.is_none() && step.key.windows(2).any(|pair| pair == b"/_");
    let key = tree_key(step.key.clone());
    // A put would succeed with a flat key, which a second undo could not repair.
    let needs_tree =
        present.is_none() && (wanted.in_tree || (wanted.lease == 0 && (wanted.by_v2 || ttl.is_some())));
    if let Some(reason) = key.as_ref().filter(|_| needs_tree).and_then(obstacle) {
        return Err(reason);
    }
    match (key.filter(|_| wanted.lease == 0), present) {
        (Some(key), None) if wanted.by_v2 || ttl.is_some() => {
            Ok(Write::V2(Command::Create { key, value, dir: false, ttl, refresh: false }))
        }
        (Some(key), Some(file)) if ttl.is_some() && !file.is_flat() => {
            let compare = Compare { prev_index: file.modified(), ..Compare::default() };
            Ok(Write::V2(Command::CompareAndSwap { key, compare, value, ttl, refresh: false }))
        }
        _ if ttl.is_some() => Err("it cannot get its TTL, because v2 does not see it now"),
        _ if must_hide => Err("a hidden key cannot be created with a lease"),
        _ => {
            let put = Put { key: step.key.clone(), value, lease: wanted.lease, ..Put::default() };
            Ok(if_unchanged(step, present.map_or(0, Node::mod_revision), Op::Put(put)))
        }
    }
}
