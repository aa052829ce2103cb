//! Applies changes of the members of an etcd.
//!
//! Each increases the index of the store in its own way, and etcd ignores invalid ones.

use super::snapshot::HISTORY;
use crate::proto::etcd::{ConfChange, Entry};
use crate::store::{ClusterTime, Command, Key, Node, Store};
use crate::transfer::import::v3::Database;
use bytes::Bytes;
use prost::Message as _;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// The type of an entry with a change.
pub(super) const MEMBER_CHANGE: u64 = 1;

const MEMBERS: &str = "/0/members";
const REMOVED: &str = "/0/removed_members";

const ATTRIBUTES: &str = "raftAttributes";

/// Kinds of changes. The others add a member or promote a learner.
const REMOVE: u64 = 1;
const UPDATE: u64 = 2;

/// etcd adds no more learners.
const LEARNERS_MAX: usize = 1;

/// A member as the store contains it.
#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
struct Member {
    #[serde(rename = "peerURLs")]
    peer_urls: Option<Vec<String>>,
    is_learner: bool,
}

/// The part of a change that is not in [`Member`].
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Promotion {
    /// The change makes a learner a voter.
    #[serde(default)]
    is_promote: bool,
}

/// The members of an etcd.
#[derive(Debug)]
pub(crate) struct Membership {
    /// The peer URLs of each member, and whether it is a learner.
    pub members: BTreeMap<u64, (Vec<String>, bool)>,
    pub removed: BTreeSet<u64>,
    /// The member whose vote the last change gives or takes, unless that is known to be committed.
    pub changing: Option<u64>,
}

/// The members after all `entries`, which have been applied to the v2 `store`.
pub(super) fn at_end(
    store: &Store,
    database: Option<&Database>,
    entries: &[Entry],
    committed: u64,
) -> Result<Membership, String> {
    let changes = || entries.iter().filter(|entry| entry.r#type == MEMBER_CHANGE);
    let mut store = store.clone();
    // Since etcd 3.6, the database has the members. Before, its list may be outdated.
    if let Some(database) = database.filter(|database| database.is_v3_only) {
        store = Store::new(HISTORY);
        for (id, json) in database.items("members").map_err(|error| error.to_string())? {
            write(&mut store, &format!("{MEMBERS}/{id}/{ATTRIBUTES}"), json);
        }
        for (id, _) in database.items("members_removed").map_err(|error| error.to_string())? {
            write(&mut store, &format!("{REMOVED}/{id}"), "");
        }
        for entry in changes().filter(|entry| entry.index > database.applied) {
            apply(&mut store, entry.data.clone())?;
        }
    }
    let parse = |id: &str| u64::from_str_radix(id, 16).map_err(|_| format!("{id:?} is no ID of a member"));
    let member = |(id, member): (String, Member)| {
        Ok((parse(&id)?, (member.urls().cloned().collect(), member.is_learner)))
    };
    let members: BTreeMap<_, _> = members(&store).into_iter().map(member).collect::<Result<_, String>>()?;
    let dir = Key::parse(REMOVED.as_bytes());
    let removed = store.children(&dir).map(|node| parse(&String::from_utf8_lossy(node.path().name())));
    let removed: BTreeSet<u64> = removed.collect::<Result<_, _>>()?;
    // With `--max-learners`, etcd accepts learners that `apply` ignores. No voter may be overlooked.
    for change in changes().filter_map(|entry| ConfChange::decode(entry.data.clone()).ok()) {
        let id = change.node_id;
        let is_promotion =
            serde_json::from_slice(&change.context).is_ok_and(|Promotion { is_promote }| is_promote);
        if is_promotion && !members.contains_key(&id) && !removed.contains(&id) {
            return Err(format!("its log promotes the unknown member {id:x}; restore a snapshot instead"));
        }
    }
    let open = changes().next_back().filter(|entry| entry.index > committed);
    let open = open.and_then(|entry| ConfChange::decode(entry.data.clone()).ok());
    let has_effect = |change: &ConfChange| match change.r#type {
        UPDATE => false,
        REMOVE => removed.contains(&change.node_id),
        _ => members.get(&change.node_id).is_some_and(|(_, is_learner)| !is_learner),
    };
    let changing = open.filter(has_effect).map(|change| change.node_id);
    Ok(Membership { members, removed, changing })
}

/// Applies a change, if it is valid.
pub(super) fn apply(store: &mut Store, change: Bytes) -> Result<(), String> {
    let ConfChange { r#type: kind, node_id, context } =
        ConfChange::decode(change).map_err(|error| error.to_string())?;
    let id = format!("{node_id:x}");
    let mut members = members(store);
    let known = members.remove(&id);
    let is_removed = store.contains(&Key::parse(format!("{REMOVED}/{id}").as_bytes()));
    if is_removed || (kind == REMOVE && known.is_none()) {
        return Ok(());
    }
    if kind == REMOVE {
        let key = Key::parse(format!("{MEMBERS}/{id}").as_bytes());
        let _ = store.apply(ClusterTime(0), &Command::Delete { key, dir: true, recursive: true });
        write(store, &format!("{REMOVED}/{id}"), "");
        return Ok(());
    }
    let parse = |error: serde_json::Error| format!("a change of the members is invalid: {error}");
    let Promotion { is_promote } = serde_json::from_slice(&context).map_err(parse)?;
    let member = if is_promote {
        known.filter(|known| known.is_learner).map(|known| Member { is_learner: false, ..known })
    } else {
        let member: Member = serde_json::from_slice(&context).map_err(parse)?;
        let is_update = kind == UPDATE;
        let has_urls_of = |other: &Member| other.urls().any(|url| member.urls().any(|own| own == url));
        let too_many = !is_update
            && member.is_learner
            && members.values().filter(|other| other.is_learner).count() >= LEARNERS_MAX;
        let is_valid = known.is_some() == is_update && !members.values().any(has_urls_of) && !too_many;
        // An update has only the URLs.
        is_valid.then(|| Member {
            is_learner: known.map_or(member.is_learner, |known| known.is_learner),
            ..member
        })
    };
    if let Some(member) = member {
        let json = serde_json::to_vec(&member).map_err(|error| error.to_string())?;
        write(store, &format!("{MEMBERS}/{id}/{ATTRIBUTES}"), json);
    }
    Ok(())
}

/// Sets a key of etcd's own.
pub(super) fn write(store: &mut Store, key: &str, value: impl Into<Bytes>) {
    let key = Key::parse(key.as_bytes());
    let _ = store.apply(
        ClusterTime(0),
        &Command::Set { key, value: value.into(), dir: false, ttl: None, refresh: false },
    );
}

impl Member {
    fn urls(&self) -> impl Iterator<Item = &String> {
        self.peer_urls.iter().flatten()
    }
}

/// The members in the store, by their ids.
fn members(store: &Store) -> HashMap<String, Member> {
    let member = |node: Node| {
        let attributes = store.get(&node.to_key().child(ATTRIBUTES.as_bytes())).ok()?;
        let member = serde_json::from_slice(attributes.value()?).ok()?;
        Some((String::from_utf8_lossy(node.path().name()).into_owned(), member))
    };
    store.children(&Key::parse(MEMBERS.as_bytes())).filter_map(member).collect()
}
