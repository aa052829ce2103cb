//! Keeps the tokens of the discovery service out of downloads that need no login.

use crate::member::token_aliases::{alias, is_alias, rename_in_entry, renamed, token_of};
use crate::proto::state::record::Body;
use crate::proto::state::{Node, Page, Record};
use crate::replica::node_pages;
use crate::store::{Key, REGISTRY, Store};
use raft::eraftpb::{Entry, EntryType};

/// Nodes of tokens are small, so this many fit into a page.
const PAGE_NODES: usize = 1000;

/// What a download has of the discovery tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tokens {
    Shown,
    Omitted,
    /// For a base of an archive; see [`crate::member::token_aliases`].
    Aliased,
}

impl Tokens {
    /// For a backup or a snapshot from the client port.
    pub(crate) fn of_download(needs_login: bool) -> Self {
        if needs_login { Self::Shown } else { Self::Omitted }
    }
}

pub(crate) fn exist(store: &Store) -> bool {
    store.children(&registry()).next().is_some()
}

fn registry() -> Key {
    Key::parse(REGISTRY.as_bytes())
}

/// The records with the leases and the nodes of a store.
pub(super) fn pages(store: Store, tokens: Tokens) -> impl Iterator<Item = Record> + Send {
    // Aliases sort in another order, so their nodes wait here until the registry has ended.
    let mut waiting: Vec<Node> = Vec::new();
    node_pages(store).map(Some).chain([None]).flat_map(move |record| {
        let Some(Record { body: Some(Body::Page(page)) }) = &record else {
            return sorted_pages(&mut waiting).chain(record).collect();
        };
        let is_secret = |node: &Node| tokens != Tokens::Shown && token_of(&node.key).is_some();
        let Some(first) = page.nodes.iter().position(is_secret) else {
            return sorted_pages(&mut waiting).chain(record).collect();
        };
        let (before, rest) = page.nodes.split_at(first);
        let (secret, after) = rest.split_at(rest.partition_point(is_secret));
        if tokens == Tokens::Aliased {
            let aliased = |node: &Node| Some(Node { key: renamed(&node.key, &alias)?, ..node.clone() });
            waiting.extend(secret.iter().filter_map(aliased));
        }
        let mut records = Vec::from_iter(page_of(before));
        if !after.is_empty() {
            records.extend(sorted_pages(&mut waiting).chain(page_of(after)));
        }
        records
    })
}

fn sorted_pages(nodes: &mut Vec<Node>) -> impl Iterator<Item = Record> + use<> {
    let mut nodes = std::mem::take(nodes);
    nodes.sort_by_cached_key(|node| Key::parse(&node.key));
    nodes.chunks(PAGE_NODES).filter_map(page_of).collect::<Vec<_>>().into_iter()
}

fn page_of(nodes: &[Node]) -> Option<Record> {
    (!nodes.is_empty()).then(|| Record { body: Some(Body::Page(Page { nodes: nodes.to_vec() })) })
}

/// Gives the tokens in an archived entry the names that they have in `store`.
///
/// A base and the entries after it can differ in that, because authentication may have been enabled or disabled since.
pub(super) fn with_names_of(store: &Store, entry: Entry) -> Entry {
    if entry.get_entry_type() != EntryType::EntryNormal {
        return entry;
    }
    let rename = |name: &[u8]| {
        let exists = |name: &[u8]| store.contains(&registry().child(name));
        if exists(name) {
            return name.to_vec();
        }
        let other = if is_alias(name) {
            let tokens = store.children(&registry()).map(|node| node.path().name().to_vec());
            tokens.filter(|token| token.len() == name.len()).find(|token| alias(token) == name)
        } else {
            Some(alias(name)).filter(|alias| exists(alias))
        };
        other.unwrap_or_else(|| name.to_vec())
    };
    Entry { data: rename_in_entry(entry.data.clone(), &rename), ..entry }
}
