//! Renders a directory as JSON while the response is sent.
//!
//! The store returns nodes in key order, parents before children. So a listing is a single walk
//! with a stack of open directories, without recursion. The walk proceeds in steps that end after
//! about [`CHUNK_BYTES`] or after [`CHUNK_NODES`]. So a listing of a million keys does not block a
//! thread for long, and is never completely in memory. All steps read the same [`ReadView`], so the
//! listing is a consistent snapshot. It is aborted if the view has been dropped (see `snapshots`).
//!
//! Nodes whose name begins with `_` are hidden, with all their descendants, unless the client
//! requested them by name or with `hidden=true`.

use super::document::Document;
use super::render::{self, NodeRenderer, READ_PREFIX};
use crate::frontend::http::chunks::{Aborted, Chunks};
use crate::frontend::shared::access::Permit;
use crate::frontend::shared::views::ReadView;
use crate::store::{Key, KeyRef, Node, after_subtree};
use bytes::{BufMut, Bytes};

/// A chunk is complete when it has at least this size, in bytes.
const CHUNK_BYTES: usize = 64 * 1024;
/// Maximum number of nodes that a step visits, including hidden ones. A step takes less than 2 ms.
const CHUNK_NODES: usize = 4096;
/// A page is complete when it has at least this size, in bytes.
pub(super) const PAGE_BYTES: usize = 1 << 20;

/// The response to a read of a directory.
#[derive(Debug)]
pub(crate) struct Listing {
    view: ReadView,
    renderer: NodeRenderer,
    dir: Key,
    recursive: bool,
    keys_only: bool,
    shows_hidden: bool,
    /// JSON that was rendered but not sent.
    buffer: Document,
    /// Directories whose closing brace is not written yet, outermost first.
    open: Vec<OpenDir>,
    /// The key at which the walk continues; `None` at the end.
    next: Option<Key>,
    /// Limits the listing to one page.
    page: Option<Page>,
    /// Limits the listing to the nodes that a user may read. `None` if there is no limit.
    permit: Option<Permit>,
}

#[derive(Debug)]
struct Page {
    /// How many more nodes the page can contain.
    left: usize,
    /// The first node of the next page.
    next_page: Option<Key>,
}

/// A directory whose children are being written.
#[derive(Debug)]
struct OpenDir {
    key: Key,
    modified: u64,
    created: u64,
    has_nodes: bool,
}

impl Listing {
    /// Starts the listing of a directory of this view.
    pub(crate) fn new(
        view: ReadView,
        dir: &Node,
        recursive: bool,
        keys_only: bool,
        renderer: NodeRenderer,
    ) -> Self {
        let mut buffer = Document::default();
        buffer.text.put_slice(READ_PREFIX);
        renderer.open(&mut buffer, dir, keys_only);
        let (open, next) = (vec![OpenDir::new(dir)], Some(dir.to_key()));
        let dir = dir.to_key();
        let shows_hidden = false;
        Self {
            view,
            renderer,
            dir,
            recursive,
            keys_only,
            shows_hidden,
            buffer,
            open,
            next,
            page: None,
            permit: None,
        }
    }

    /// Includes hidden nodes if `shows_hidden`.
    pub(crate) fn with_hidden(mut self, shows_hidden: bool) -> Self {
        self.shows_hidden = shows_hidden;
        self
    }

    /// Limits the listing to the nodes that a user may read.
    pub(crate) fn visible_to(mut self, permit: Option<Permit>) -> Self {
        self.permit = permit.filter(|permit| !permit.shows_all_below(&self.dir));
        self
    }

    /// Whether a node and everything below it are omitted.
    fn is_hidden(&self, node: &Node) -> bool {
        (!self.shows_hidden && node.path().name().starts_with(b"_"))
            || self.permit.as_ref().is_some_and(|permit| !permit.shows(node))
    }

    /// Limits the listing to a page of at most `limit` nodes that begins with `start`. A page is
    /// one chunk: call [`fill`](Self::fill) until it is complete.
    pub(crate) fn page(mut self, start: &Key, limit: usize) -> Self {
        self.page = Some(Page { left: limit, next_page: None });
        let Some(view) = self.view.get() else { return self };
        let mut from = start.clone();
        // Earlier pages contain the parents of `start`. This page repeats them, without counting
        // them.
        let parents: Vec<Key> =
            start.ancestors().filter(|parent| *parent != self.dir && self.dir.contains(parent)).collect();
        for parent in parents {
            let is_shown = |node: &Node| node.is_dir() && self.recursive && !self.is_hidden(node);
            let node = view.store.get(&parent).ok().filter(is_shown);
            let Some(node) = node else {
                from = after_subtree(&parent);
                break;
            };
            self.write_node(&node);
        }
        self.next = Some(from);
        self
    }

    /// Returns the first key of the next page, if there is one.
    pub(crate) fn next_page(&self) -> Option<&Key> {
        self.page.as_ref()?.next_page.as_ref()
    }

    /// Returns whether the walk has ended. The buffer may still contain the last chunk.
    pub(crate) fn is_complete(&self) -> bool {
        self.next.is_none()
    }

    /// Returns the rendered part of the listing.
    pub(super) fn into_document(self) -> Document {
        self.buffer
    }

    /// Continues the walk until a chunk is full or the end is reached.
    ///
    /// # Errors
    /// The view has been dropped.
    pub(crate) fn fill(&mut self) -> Result<(), Aborted> {
        if self.is_complete() {
            return Ok(());
        }
        let view = self.view.get().ok_or(Aborted)?;
        let mut visited = 0;
        while let Some(from) = self.next.take() {
            // This loop breaks with the key after a skipped subtree, or with `None` at the end.
            let mut nodes = view.store.descendants_from(&self.dir, &from);
            self.next = loop {
                let Some(node) = &nodes.next() else { break None };
                let is_full = self.page.is_none() && self.buffer.len() >= CHUNK_BYTES;
                if visited == CHUNK_NODES || is_full {
                    self.next = Some(node.to_key());
                    return Ok(());
                }
                visited += 1;
                let hidden = self.is_hidden(node);
                if !hidden {
                    if !self.count_on_page(node) {
                        break None;
                    }
                    self.write_node(node);
                }
                if hidden || (node.is_dir() && !self.recursive) {
                    break Some(after_subtree(&node.path()));
                }
            };
        }
        self.close_dirs(None);
        self.buffer.text.put_slice(b"}\n");
        Ok(())
    }

    /// Counts a node towards the limit of the page. Returns `false` if it belongs to the next page.
    fn count_on_page(&mut self, node: &Node) -> bool {
        let Some(page) = &mut self.page else { return true };
        if page.left == 0 || self.buffer.len() >= PAGE_BYTES {
            page.next_page = Some(node.to_key());
            return false;
        }
        page.left -= 1;
        true
    }

    /// Writes a node. A directory stays open for its children.
    fn write_node(&mut self, node: &Node) {
        self.close_dirs(Some(&node.path()));
        if let Some(parent) = self.open.last_mut() {
            let separator: &[u8] = if parent.has_nodes { b"," } else { b",\"nodes\":[" };
            parent.has_nodes = true;
            self.buffer.text.put_slice(separator);
        }
        self.renderer.open(&mut self.buffer, node, self.keys_only);
        if node.is_dir() {
            self.open.push(OpenDir::new(node));
        } else {
            render::close(&mut self.buffer.text, node.modified(), node.created());
        }
    }

    /// Closes the open directories that do not contain `key`, or all of them.
    fn close_dirs(&mut self, key: Option<&KeyRef<'_>>) {
        while let Some(done) = self.open.pop_if(|dir| !key.is_some_and(|key| dir.key.contains(key))) {
            if done.has_nodes {
                self.buffer.text.put_u8(b']');
            }
            render::close(&mut self.buffer.text, done.modified, done.created);
        }
    }
}

impl Chunks for Listing {
    /// The chunk is empty if the step visited only hidden nodes.
    fn next_chunk(&mut self) -> Option<Result<Bytes, Aborted>> {
        if self.buffer.is_empty() {
            if self.is_complete() {
                return None;
            }
            if let Err(aborted) = self.fill() {
                return Some(Err(aborted));
            }
        }
        Some(Ok(self.buffer.take_chunk().unwrap_or_default()))
    }

    fn held_bytes(&self) -> usize {
        self.buffer.len()
    }
}

impl OpenDir {
    fn new(node: &Node) -> Self {
        Self { key: node.to_key(), modified: node.modified(), created: node.created(), has_nodes: false }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::{ClockReading, Summary, View};
    use crate::store::{ClusterTime, Command, HistoryLimits, Store};
    use proptest::prelude::*;
    use serde_json::{Value, json};
    use std::sync::Arc;
    use std::time::SystemTime;

    fn listing(store: &Store, dir: &Key, recursive: bool) -> Value {
        let view = View::of(store, Summary::default());
        let clock = ClockReading { cluster: ClusterTime(0), wall: SystemTime::UNIX_EPOCH };
        let node = store.get(dir).unwrap();
        let mut listing =
            Listing::new(ReadView::new(Arc::new(view)), &node, recursive, false, NodeRenderer::at(clock));
        let chunks: Vec<Bytes> = std::iter::from_fn(|| listing.next_chunk()).map(Result::unwrap).collect();
        serde_json::from_slice::<Value>(&chunks.concat()).unwrap()["node"].take()
    }

    /// Renders a listing with a simple recursive implementation, for comparison.
    fn expected(store: &Store, node: &Node, levels: usize) -> Value {
        let mut shown = json!({"modifiedIndex": node.modified(), "createdIndex": node.created()});
        if node.path().is_root() {
            shown = json!({});
        } else {
            shown["key"] = String::from_utf8_lossy(node.key()).into();
        }
        if let Some(value) = &node.value() {
            shown["value"] = String::from_utf8_lossy(value).into();
        } else {
            shown["dir"] = true.into();
            let visible =
                store.children(&node.to_key()).filter(|child| !child.path().name().starts_with(b"_"));
            let nodes: Vec<Value> =
                visible.map(|child| expected(store, &child, levels.saturating_sub(1))).collect();
            if levels > 0 && !nodes.is_empty() {
                shown["nodes"] = nodes.into();
            }
        }
        shown
    }

    proptest! {
        #[test]
        fn listings_are_complete(keys in proptest::collection::vec("(/[ab_]{1,2}){1,4}", 0..20), dirs in any::<u32>()) {
            let mut store = Store::new(HistoryLimits { events: 10, bytes: 1000, v3_bytes: 1000 });
            for (at, key) in keys.iter().enumerate() {
                let (key, dir) = (Key::parse(key.as_bytes()), dirs >> at & 1 == 1);
                let command = Command::Create { key, value: Bytes::from_static(b"v"), dir, ttl: None, refresh: false };
                _ = store.apply(ClusterTime(0), &command);
            }
            let all: Vec<Key> = store.nodes().filter(Node::is_dir).map(|node| node.to_key()).collect();
            for dir in all.iter().chain([&Key::root()]) {
                let node = store.get(dir).unwrap();
                prop_assert_eq!(listing(&store, dir, true), expected(&store, &node, usize::MAX));
                prop_assert_eq!(listing(&store, dir, false), expected(&store, &node, 1));
            }
        }
    }

    /// Collects all nodes of a listing in order, each without its children.
    fn flatten(shown: &Value, found: &mut Vec<Value>) {
        let mut node = shown.clone();
        node.as_object_mut().unwrap().remove("nodes");
        found.push(node);
        for child in shown["nodes"].as_array().into_iter().flatten() {
            flatten(child, found);
        }
    }

    proptest! {
        /// All pages together contain the whole listing, and no page exceeds its limit.
        #[test]
        fn pages_contain_the_whole_listing(keys in proptest::collection::vec("(/[ab_]{1,2}){1,4}", 0..20), limit in 1..6_usize, recursive: bool) {
            let mut store = Store::new(HistoryLimits { events: 10, bytes: 1000, v3_bytes: 1000 });
            for key in keys {
                let key = Key::parse(key.as_bytes());
                let command = Command::Create { key, value: Bytes::from_static(b"v"), dir: false, ttl: None, refresh: false };
                _ = store.apply(ClusterTime(0), &command);
            }
            let view = Arc::new(View::of(&store, Summary::default()));
            let renderer = NodeRenderer::at(ClockReading { cluster: ClusterTime(0), wall: SystemTime::UNIX_EPOCH });
            let root = store.get(&Key::root()).unwrap();
            let mut joined: Vec<Value> = Vec::new();
            let mut start = Some(Key::root());
            while let Some(from) = start {
                let listing = Listing::new(ReadView::new(Arc::clone(&view)), &root, recursive, false, renderer);
                let mut listing = listing.page(&from, limit);
                listing.fill().unwrap();
                prop_assert!(listing.is_complete());
                start = listing.next_page().cloned();
                let page: Value = serde_json::from_slice(&listing.next_chunk().unwrap().unwrap()).unwrap();
                let mut shown = Vec::new();
                flatten(&page["node"], &mut shown);
                // A page repeats the parents of its first node.
                let new: Vec<Value> = shown.into_iter().filter(|node| !joined.contains(node)).collect();
                prop_assert!(new.len() <= limit + usize::from(joined.is_empty()));
                prop_assert!(start.is_none() || new.len() >= limit);
                joined.extend(new);
            }
            let mut all = Vec::new();
            flatten(&listing(&store, &Key::root(), recursive), &mut all);
            prop_assert_eq!(joined, all);
        }
    }

    /// A step ends after `CHUNK_NODES` nodes, even if they are hidden, and the next step continues
    /// at the next node.
    #[test]
    fn chunks_contain_the_whole_listing() {
        let mut store = Store::new(HistoryLimits { events: 10, bytes: 1000, v3_bytes: 1000 });
        for number in 0..3 * CHUNK_NODES {
            let hidden = if number < CHUNK_NODES + 10 { "_" } else { "" };
            let key = Key::parse(format!("/d/{hidden}{number:06}").as_bytes());
            let command = Command::Set { key, value: Bytes::new(), dir: false, ttl: None, refresh: false };
            store.apply(ClusterTime(0), &command).unwrap();
        }
        for recursive in [false, true] {
            let node = store.get(&Key::parse(b"/d")).unwrap();
            assert_eq!(listing(&store, &node.to_key(), recursive), expected(&store, &node, 1));
        }
    }
}
