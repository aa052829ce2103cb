//! The nodes of the store, indexed by key, by deadline and by lease.
//!
//! One ordered set contains the nodes of all directories. Because of the sort order of [`Key`],
//! every subtree is a contiguous range, so no function recurses into directories. The root is not
//! stored. A second set contains the flat keys. A flat key never has the name of a file that v3 sees.

use super::btree::{CreationSearch, Iter, Order, Run, Span, Totals, Tree};
use super::byte_order;
use super::emptied::{Emptied, directories_within};
use super::key::{self, Key, KeyRef, after_subtree};
use super::key_range::KeyRange;
use super::node::{Fields, NODE_BYTES, Node, Parts};
use super::orders::{ByBytes, ByDeadline, ByKey, ByLease};
use super::removed::Removed;
use std::ops::Bound;

/// A walk visits about this many nodes in the time of one search.
const VISITS_PER_SEARCH: usize = 32;

/// Why there is no node at a key.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Missing {
    /// The first key on the path that does not exist: an ancestor, or the key itself.
    At(Key),
    /// An ancestor is this file.
    BelowFile(Key),
}

/// All nodes. A clone costs O(1).
#[derive(Clone, Debug, Default)]
pub(super) struct Keyspace {
    nodes: Tree<ByKey>,
    /// The subset of `nodes` that have a deadline.
    expiring: Tree<ByDeadline>,
    flat: Tree<ByBytes>,
    /// The subset of `nodes` and `flat` that have a lease. These have no deadline.
    leased: Tree<ByLease>,
    /// Size of all keys and values, in bytes.
    bytes: u64,
    /// See [`Store::replaced_bytes`](super::Store::replaced_bytes).
    replaced_bytes: u64,
}

impl Keyspace {
    pub(super) fn len(&self) -> usize {
        self.nodes.len()
    }

    /// Size of all keys and values, in bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn replaced_bytes(&self) -> u64 {
        self.replaced_bytes
    }

    /// Counts all nodes of an older keyspace, which this one replaces.
    pub(super) fn count_replaced(&mut self, older: &Self) {
        self.replaced_bytes = older.replaced_bytes + older.memory_bytes();
    }

    /// Estimated memory that the nodes need, in bytes.
    pub(super) fn memory_bytes(&self) -> u64 {
        self.bytes + (self.len() + self.flat.len()) as u64 * NODE_BYTES
    }

    pub(super) fn directory_count(&self) -> usize {
        let totals = self.nodes.totals(Span::default());
        totals.nodes - totals.files
    }

    /// The number of nodes that have a deadline.
    pub(super) fn expiring_len(&self) -> usize {
        self.expiring.len()
    }

    /// The node that expires next.
    pub(super) fn next_to_expire(&self) -> Option<&Node> {
        self.expiring.first()
    }

    /// The nodes that have a deadline, in the order of expiry.
    pub(super) fn expiring(&self) -> impl Iterator<Item = &Node> {
        self.expiring.iter()
    }

    /// The node at a key; `None` for the root.
    pub(super) fn get(&self, key: &[u8]) -> Option<&Node> {
        self.nodes.get(key)
    }

    /// The node at `key`, which must not be the root, or the reason why it does not exist.
    pub(super) fn find(&self, key: &Key) -> Result<&Node, Missing> {
        self.get(key.as_bytes()).ok_or_else(|| self.missing(key))
    }

    /// Returns the reason why there is no node at `key`.
    fn missing(&self, key: &Key) -> Missing {
        match self.existing_part(key.as_bytes()) {
            (_, Some(file)) => Missing::BelowFile(file.to_key()),
            (length, None) => Missing::At(key.ancestor(length).child_towards(key)),
        }
    }

    /// The length of the last ancestor of `path` that exists, and its node if it is a file.
    ///
    /// The parent of every node exists, so this ancestor contains the node before `path`.
    fn existing_part(&self, path: &[u8]) -> (usize, Option<&Node>) {
        let Some(before) = self.nodes.before(path) else { return (0, None) };
        let common = key::common_prefix_len(before.key(), path);
        if common == before.key().len() && path[common] == b'/' {
            return (common, Some(before).filter(|node| !node.is_dir()));
        }
        (path[..common].iter().rposition(|byte| *byte == b'/').unwrap_or(0), None)
    }

    /// The length of the last directory above `path` that exists. `None` if a node is at `path`, or a
    /// file is above it.
    pub(super) fn vacancy(&self, path: &[u8]) -> Option<usize> {
        let (length, file) = self.get(path).is_none().then(|| self.existing_part(path))?;
        file.is_none().then_some(length)
    }

    /// Creates the missing directories above a key.
    pub(super) fn create_parents(&mut self, path: &[u8], index: u64, by_v3: bool) {
        self.create_parents_after(self.existing_part(path).0, path, index, by_v3);
    }

    /// Like [`Self::create_parents`], with the result of [`Self::vacancy`].
    pub(super) fn create_parents_after(&mut self, existing: usize, path: &[u8], index: u64, by_v3: bool) {
        /// Inserting a chain of directories takes about as long as inserting this many.
        const SHORT_CHAIN: usize = 3;
        let mut ends = (existing + 1..path.len()).filter(|end| path[*end] == b'/');
        let Some(last) = ends.next_back() else { return };
        let parts =
            Parts { v3: Fields { by_v3, ..Fields::default() }, ..Parts::directory(&path[..last], index) };
        let deepest = Node::new(parts);
        let above = ends.map(|end| deepest.derive(Parts { key: &deepest.key()[..end], ..parts }));
        let dirs: Vec<_> = above.chain([deepest.clone()]).collect();
        if dirs.len() <= SHORT_CHAIN {
            return dirs.into_iter().for_each(|dir| self.insert(dir));
        }
        self.bytes += Totals::of_all(&dirs).bytes;
        self.nodes.splice(dirs);
    }

    /// Inserts a node, or replaces the one with its key in the same tree.
    pub(super) fn insert(&mut self, node: Node) {
        let indexed = (node.expires() || node.is_leased()).then(|| node.clone());
        self.bytes += node.size();
        if let Some(old) = if node.is_flat() { self.flat.insert(node) } else { self.nodes.insert(node) } {
            self.on_removed(&old);
        }
        if let Some(node) = indexed {
            self.index(&node);
        }
    }

    /// Adds nodes of the tree of paths, or flat keys, that follow all others. They must be in order.
    pub(super) fn append(&mut self, nodes: Vec<Node>) {
        for node in &nodes {
            self.bytes += node.size();
            self.index(node);
        }
        if nodes.first().is_some_and(Node::is_flat) {
            self.flat.splice(nodes);
        } else {
            self.nodes.splice(nodes);
        }
    }

    /// Removes one node, which must have no children.
    pub(super) fn remove(&mut self, key: &[u8]) {
        if let Some(old) = self.nodes.remove(key) {
            self.on_removed(&old);
        }
    }

    /// Removes a flat key and returns it.
    pub(super) fn remove_flat(&mut self, key: &[u8]) -> Option<Node> {
        self.flat.remove(key).inspect(|old| self.on_removed(old))
    }

    /// Removes all nodes below a directory, but not the directory itself.
    pub(super) fn remove_below(&mut self, dir: &Key) -> Removed {
        let (start, end) = ([dir.stem(), b"/"].concat(), after_subtree(dir));
        let runs = self.nodes.cut((Some(&start), Some(end.as_bytes())));
        self.on_pruned(runs, |node| !node.is_flat() && node.key().starts_with(&start))
    }

    /// Removes the pairs within `keys` that `select` chooses, and the directories that only existed
    /// for them. For many keys, this is much faster than removing them one by one.
    pub(super) fn remove_pairs(&mut self, keys: &KeyRange, select: impl Fn(&Node) -> bool) -> Removed {
        let (prefix, tree) = (keys.common_prefix(), self.nodes.clone());
        let end = key::after_prefix(prefix);
        let span = (Some(prefix), end.as_deref());
        let (mut runs, first) = if let Some(runs) = self.cut_if_all_go(span, &select) {
            let first = runs.iter().flat_map(|run| run.nodes()).next().map(Node::to_key);
            (runs, first)
        } else {
            let mut emptied = Emptied::new(&select);
            let (rest, runs) = tree.without(span, &mut emptied);
            self.nodes = rest;
            (runs, emptied.removed.map(Node::to_key))
        };
        if let Some(first) = first {
            self.remove_empty_parents(&first);
        }
        let span = (Some(&keys.start()[..]), keys.end().map(|end| &end[..]));
        runs.extend(self.flat.prune(span, &select));
        self.on_pruned(runs, select)
    }

    /// Removes all nodes with a prefix, if these are selected pairs and the v3 directories above them.
    /// It reads only the pairs, so it is for deep keys.
    fn cut_if_all_go(
        &mut self,
        span: (Option<&[u8]>, Option<&[u8]>),
        select: impl Fn(&Node) -> bool,
    ) -> Option<Vec<Run>> {
        /// With fewer directories for each pair, a walk is as fast.
        const DEEP: usize = 8;
        let totals = self.nodes.totals(span);
        if totals.v3_dirs + totals.files != totals.nodes || totals.v3_dirs <= DEEP * totals.files {
            return None;
        }
        let (mut rest, mut pairs) = (self.nodes.clone(), Vec::with_capacity(totals.files));
        let runs = rest.cut(span);
        for run in &runs {
            run.visit_pairs(&mut |node| pairs.push(node.clone()));
        }
        let prefix_len = span.0.map_or(0, <[u8]>::len);
        // Any further directory is empty, or contains only empty ones. Those stay.
        if !pairs.iter().all(select) || directories_within(&pairs, prefix_len) != totals.v3_dirs {
            return None;
        }
        self.nodes = rest;
        Some(runs)
    }

    /// Removes the directories above a removed key that v3 created and that are empty now.
    pub(super) fn remove_empty_parents(&mut self, key: &Key) {
        /// Cutting a chain of directories takes about as long as removing this many.
        const SHORT_CHAIN: usize = 8;
        for (removed, dir) in key.ancestors().rev().enumerate() {
            if !self.get(dir.as_bytes()).is_some_and(Node::is_by_v3) || !self.is_empty_dir(dir.as_bytes()) {
                break;
            }
            if removed > 0 && dir.depth() > SHORT_CHAIN {
                return self.remove_chain(&dir);
            }
            self.remove(dir.as_bytes());
        }
    }

    /// Removes an empty directory of v3 and those above it that v3 created and that contain nothing else.
    fn remove_chain(&mut self, last: &Key) {
        let path: Vec<(usize, Key)> = last.ancestors().skip(1).chain([last.clone()]).enumerate().collect();
        let has_others = |(at, dir): &(usize, Key)| {
            self.nodes.totals((Some(dir.as_bytes()), Some(after_subtree(dir).as_bytes()))).nodes
                > path.len() - at
        };
        let chain = &path[path.partition_point(has_others)..];
        let nodes = self.nodes.range(Bound::Included(chain[0].1.as_bytes())).take(chain.len());
        let kept = nodes.enumerate().filter(|(_, node)| !node.is_by_v3()).last().map_or(0, |(at, _)| at + 1);
        let (_, top) = &chain[kept];
        let runs = self.nodes.cut((Some(top.as_bytes()), Some(after_subtree(top).as_bytes())));
        self.on_pruned(runs, |node| node.is_dir() && top.contains(&node.path()));
    }

    /// Whether [`Self::remove_pairs`] is faster than removing this many directories one by one.
    pub(super) fn is_walk_faster(&self, keys: &KeyRange, directories: usize) -> bool {
        const DIRECTORIES_MIN: usize = 4;
        let prefix = keys.common_prefix();
        let walked = || {
            let flat = self.flat.totals((Some(&keys.start()[..]), keys.end().map(|end| &end[..])));
            self.nodes.totals((Some(prefix), key::after_prefix(prefix).as_deref())).nodes + flat.nodes
        };
        directories >= DIRECTORIES_MIN && directories * VISITS_PER_SEARCH >= walked()
    }

    /// The sums over the nodes of [`Self::walk`], without visiting them.
    pub(super) fn totals(&self, keys: &KeyRange) -> Totals {
        if keys.is_empty() {
            return Totals::default();
        }
        let mut totals = byte_order::totals_from(&self.nodes, keys.start());
        totals -= keys.end().map_or_default(|end| byte_order::totals_from(&self.nodes, end));
        totals += self.flat.totals((Some(&keys.start()[..]), keys.end().map(|end| &end[..])));
        totals
    }

    /// Updates the size and the indexes after many nodes were removed. `is_removed` recognizes them.
    fn on_pruned(&mut self, runs: Vec<Run>, is_removed: impl Fn(&Node) -> bool) -> Removed {
        let totals: Totals = runs.iter().map(|run| run.totals()).sum();
        self.bytes = self.bytes.strict_sub(totals.bytes);
        self.replaced_bytes += totals.memory_bytes();
        let nodes = |count: fn(Totals) -> usize| {
            runs.iter().filter(move |run| count(run.totals()) > 0).flat_map(|run| run.nodes())
        };
        let expiring = nodes(|totals| totals.expiring).filter(|node| node.expires());
        let mut pages = remove_from_index(&mut self.expiring, totals.expiring, expiring, &is_removed);
        let leased = nodes(|totals| totals.leased).filter(|node| node.is_leased());
        pages.extend(remove_from_index(&mut self.leased, totals.leased, leased, &is_removed));
        Removed::new(runs, pages, totals)
    }

    /// The flat key with this name.
    pub(super) fn get_flat(&self, key: &[u8]) -> Option<&Node> {
        self.flat.get(key)
    }

    pub(super) fn flat_count(&self) -> usize {
        self.flat.len()
    }

    /// The flat keys after `key`, in byte order.
    pub(super) fn flat_after(&self, key: &[u8]) -> impl Iterator<Item = &Node> + use<'_> {
        self.flat.range(Bound::Excluded(key))
    }

    /// The file or flat key that a v3 client finds under this name.
    pub(super) fn pair(&self, key: &[u8]) -> Option<&Node> {
        self.nodes.get(key).filter(|node| node.is_pair()).or_else(|| self.flat.get(key))
    }

    /// Makes the next reads and writes of these pairs faster.
    pub(super) fn prefetch<'k>(&self, keys: impl Iterator<Item = &'k [u8]> + Clone) {
        self.nodes.prefetch(keys.clone());
        self.flat.prefetch(keys);
    }

    /// The pairs that a range shows, in byte order.
    pub(super) fn pairs<'a>(&'a self, keys: &'a KeyRange) -> Box<dyn Iterator<Item = &'a Node> + Send + 'a> {
        if keys.is_single() {
            return Box::new(self.pair(keys.start()).into_iter());
        }
        Box::new(self.walk(keys).filter(|node| keys.shows(node)))
    }

    /// The nodes that a search for [`Self::pairs`] visits. They include directories and hidden keys.
    pub(super) fn walk<'a>(&'a self, keys: &'a KeyRange) -> impl Iterator<Item = &'a Node> {
        self.walk_from(keys, keys.start())
    }

    fn walk_from<'a>(&'a self, keys: &'a KeyRange, start: &[u8]) -> impl Iterator<Item = &'a Node> + use<'a> {
        let tree = byte_order::Cursor::new(&self.nodes, start);
        let all = byte_order::merge(tree, self.flat.range(Bound::Included(start)));
        all.take_while(|node| keys.ends_after(node.key()))
    }

    /// The end of [`Self::pairs`]: at least the last `wanted` ones, and usually at most `spare` more.
    ///
    /// The tree of paths cannot be read backwards in byte order, but it can be counted. So this
    /// searches for a name with enough pairs after it, one byte at a time.
    pub(super) fn last_pairs<'a>(
        &'a self,
        keys: &'a KeyRange,
        wanted: usize,
        spare: usize,
    ) -> impl Iterator<Item = &'a Node> {
        /// Bounds the search among keys that have long parts in common.
        const SEARCHED_BYTES_MAX: usize = 256;
        let after_end = keys.end().map_or(0, |end| self.visible_from(end));
        let count_from = |key: &[u8]| self.visible_from(key).saturating_sub(after_end);
        let bytes: [u8; 256] = std::array::from_fn(|byte| byte as u8);

        let mut start = keys.common_prefix().to_vec();
        for _ in 0..SEARCHED_BYTES_MAX {
            if count_from(&start) <= wanted.saturating_add(spare) {
                break;
            }
            // The byte 0 always leaves enough pairs, because it drops at most `start` itself.
            let leaves_enough = |byte: &u8| count_from(&[&start[..], &[*byte]].concat()) >= wanted;
            let byte = bytes[bytes[1..].partition_point(leaves_enough)];
            start.push(byte);
        }
        self.walk_from(keys, start.as_slice().max(&keys.start()[..])).filter(|node| keys.shows(node))
    }

    /// Runs a search among the [`Self::pairs`]. It may visit all keys that have their common prefix.
    pub(super) fn search<'a>(&'a self, keys: &KeyRange, search: &mut CreationSearch<'a>) {
        let (prefix, shows) = (keys.common_prefix(), |node: &Node| keys.shows(node));
        self.nodes.search((Some(prefix), key::after_prefix(prefix).as_deref()), &shows, search);
        self.flat.search((Some(&keys.start()[..]), keys.end().map(|end| &end[..])), &shows, search);
    }

    /// The number of [`Self::pairs`]. Visits them only if the range may show a hidden file, and has one.
    pub(super) fn count(&self, keys: &KeyRange) -> usize {
        if keys.is_single() || keys.is_empty() {
            return self.pairs(keys).count();
        }
        let visible = self.visible_from(keys.start()) - keys.end().map_or(0, |end| self.visible_from(end));
        if keys.may_show_hidden() {
            let totals = self.totals(keys);
            if totals.files + totals.flat > visible {
                return self.pairs(keys).count();
            }
        }
        visible
    }

    /// The number of pairs that are not hidden, from `key` on.
    fn visible_from(&self, key: &[u8]) -> usize {
        byte_order::count_from(&self.nodes, key) + self.flat.len() - self.flat.rank(Some(key))
    }

    /// The number of pairs that are not hidden.
    pub(super) fn pair_count(&self) -> usize {
        self.nodes.rank(None) + self.flat.len()
    }

    /// The keys of a lease from `start` on, in byte order.
    pub(super) fn leased(&self, lease: i64, start: &[u8]) -> impl Iterator<Item = &Node> + use<'_> {
        self.leased.range(Bound::Included((lease, start))).take_while(move |node| node.lease() == lease)
    }

    /// The last key of a lease in byte order.
    pub(super) fn last_leased(&self, lease: i64) -> Option<&Node> {
        let last = match lease.checked_add(1) {
            Some(next) => self.leased.before((next, &[])),
            None => self.leased(lease, &[]).last(),
        };
        last.filter(|node| node.lease() == lease)
    }

    /// The number of keys of a lease.
    pub(super) fn leased_count(&self, lease: i64) -> usize {
        let before = |lease: Option<i64>| self.leased.rank(lease.map(|lease| (lease, &[][..])));
        before(lease.checked_add(1)) - before(Some(lease))
    }

    /// Whether a directory has no children, not even hidden ones.
    pub(super) fn is_empty_dir(&self, dir: &[u8]) -> bool {
        let next = self.nodes.range(Bound::Excluded(dir)).next();
        !next.is_some_and(|node| KeyRef::borrowed(dir).contains(&node.path()))
    }

    /// All nodes, in key order.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter()
    }

    /// All nodes after `key`, in key order. `key` itself need not exist.
    pub(super) fn after(&self, key: &Key) -> impl Iterator<Item = &Node> + use<'_> {
        self.nodes.range(Bound::Excluded(key.as_bytes()))
    }

    /// The nodes below a directory, in key order.
    pub(super) fn descendants<'a>(&'a self, dir: &Key) -> impl Iterator<Item = &'a Node> + use<'a> {
        let dir = dir.clone();
        self.after(&dir).take_while(move |node| dir.contains(&node.path()))
    }

    /// The nodes below a directory from the key `start` on, in key order.
    pub(super) fn descendants_from<'a>(
        &'a self,
        dir: &Key,
        start: &Key,
    ) -> impl Iterator<Item = &'a Node> + use<'a> {
        let dir = dir.clone();
        let start =
            if *start <= dir { Bound::Excluded(dir.as_bytes()) } else { Bound::Included(start.as_bytes()) };
        self.nodes.range(start).take_while(move |node| dir.contains(&node.path()))
    }

    /// The direct children of a directory, in key order.
    pub(super) fn children(&self, dir: &Key) -> Children<'_> {
        let rest = self.nodes.range(Bound::Excluded(dir.as_bytes()));
        Children { nodes: &self.nodes, dir: dir.clone(), rest: Some(rest) }
    }

    /// Adds a new node to the index of deadlines or to that of leases.
    fn index(&mut self, node: &Node) {
        if node.expires() {
            self.expiring.insert(node.clone());
        } else if node.is_leased() {
            self.leased.insert(node.clone());
        }
    }

    /// Updates the size and the indexes after `node` was removed from its tree.
    fn on_removed(&mut self, node: &Node) {
        self.bytes = self.bytes.strict_sub(node.size());
        self.replaced_bytes += node.size() + NODE_BYTES;
        if node.expires() {
            self.expiring.remove(ByDeadline::key(node));
        } else if node.is_leased() {
            self.leased.remove(ByLease::key(node));
        }
    }

    /// Asserts the invariants of all trees.
    #[cfg(test)]
    pub(super) fn check(&self) {
        self.nodes.check();
        self.expiring.check();
        self.flat.check();
        self.leased.check();
        let leased = self.nodes.iter().chain(self.flat.iter()).filter(|node| node.is_leased());
        let leased = leased.inspect(|node| assert_eq!(self.leased.get(ByLease::key(node)), Some(*node)));
        assert_eq!(leased.count(), self.leased.len());
    }

    /// Deadlines and keys of the expiring nodes, in the order of expiry.
    #[cfg(test)]
    pub(super) fn deadlines(&self) -> impl Iterator<Item = (super::time::ClusterTime, Key)> {
        self.expiring.iter().map(|node| (node.deadline().expect("an expiring node"), node.to_key()))
    }
}

/// Removes `count` nodes from an index. Returns the pages that it has detached.
fn remove_from_index<'a, O: Order>(
    index: &mut Tree<O>,
    count: usize,
    nodes: impl Iterator<Item = &'a Node>,
    is_removed: impl Fn(&Node) -> bool,
) -> Vec<Run> {
    if count * VISITS_PER_SEARCH > index.len() {
        let all = Span::default();
        return if count == index.len() { index.cut(all) } else { index.prune(all, is_removed) };
    }
    for node in nodes.take(count) {
        index.remove(O::key(node));
    }
    Vec::new()
}

/// Iterates over the direct children of a directory, and skips their descendants.
pub(super) struct Children<'a> {
    nodes: &'a Tree<ByKey>,
    dir: Key,
    /// The remaining nodes of the tree; `None` after the last child.
    rest: Option<Iter<'a, ByKey>>,
}

impl<'a> Iterator for Children<'a> {
    type Item = &'a Node;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let node = self.rest.as_mut()?.next();
            let Some(node) = node.filter(|node| self.dir.contains(&node.path())) else {
                self.rest = None;
                return None;
            };
            if self.dir.is_parent_of(&node.path()) {
                return Some(node);
            }
            // This node is below the child returned last. Continue after that child's subtree.
            let next = after_subtree(&self.dir.child_towards(&node.to_key()));
            self.rest = Some(self.nodes.range(Bound::Included(next.as_bytes())));
        }
    }
}
