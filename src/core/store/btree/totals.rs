//! Sums over nodes. Each page keeps those of its nodes, so a removal need not visit them.

use crate::store::node::{NODE_BYTES, Node};
use std::iter::Sum;
use std::ops::{AddAssign, SubAssign};

/// Numbers of nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::store) struct Totals {
    pub nodes: usize,
    pub files: usize,
    pub flat: usize,
    /// Directories that a v3 put has created.
    pub v3_dirs: usize,
    pub expiring: usize,
    pub leased: usize,
    /// Size of the keys and values.
    pub bytes: u64,
}

impl Totals {
    pub(super) fn of(node: &Node) -> Self {
        Self {
            nodes: 1,
            files: usize::from(!node.is_dir() && !node.is_flat()),
            flat: usize::from(node.is_flat()),
            v3_dirs: usize::from(node.is_dir() && node.is_by_v3()),
            expiring: usize::from(node.expires()),
            leased: usize::from(node.is_leased()),
            bytes: node.size(),
        }
    }

    pub(in crate::store) fn of_all(nodes: &[Node]) -> Self {
        nodes.iter().map(Self::of).sum()
    }

    pub(in crate::store) fn memory_bytes(&self) -> u64 {
        self.bytes + self.nodes as u64 * NODE_BYTES
    }
}

/// The totals of a leaf. Its counts fit into a byte each, so a leaf needs 384 bytes instead of 448.
#[derive(Clone, Copy, Debug)]
pub(super) struct LeafTotals {
    counts: [u8; 6],
    bytes: u64,
}

impl LeafTotals {
    pub(super) fn new(totals: Totals) -> Self {
        let Totals { nodes, files, flat, v3_dirs, expiring, leased, bytes } = totals;
        Self { counts: [nodes, files, flat, v3_dirs, expiring, leased].map(|count| count as u8), bytes }
    }

    pub(super) fn get(self) -> Totals {
        let [nodes, files, flat, v3_dirs, expiring, leased] = self.counts.map(usize::from);
        Totals { nodes, files, flat, v3_dirs, expiring, leased, bytes: self.bytes }
    }

    pub(super) fn add(&mut self, node: &Node) {
        let other = Self::new(Totals::of(node));
        self.counts = std::array::from_fn(|at| self.counts[at].wrapping_add(other.counts[at]));
        self.bytes += other.bytes;
    }

    pub(super) fn subtract(&mut self, node: &Node) {
        let other = Self::new(Totals::of(node));
        self.counts = std::array::from_fn(|at| self.counts[at].wrapping_sub(other.counts[at]));
        self.bytes = self.bytes.strict_sub(other.bytes);
    }
}

// Each write runs these on each level of the tree. Without checks for overflow, they are a few vector
// instructions.
impl AddAssign for Totals {
    fn add_assign(&mut self, other: Self) {
        self.nodes = self.nodes.wrapping_add(other.nodes);
        self.files = self.files.wrapping_add(other.files);
        self.flat = self.flat.wrapping_add(other.flat);
        self.v3_dirs = self.v3_dirs.wrapping_add(other.v3_dirs);
        self.expiring = self.expiring.wrapping_add(other.expiring);
        self.leased = self.leased.wrapping_add(other.leased);
        self.bytes = self.bytes.wrapping_add(other.bytes);
    }
}

impl SubAssign for Totals {
    fn sub_assign(&mut self, other: Self) {
        self.nodes = self.nodes.wrapping_sub(other.nodes);
        self.files = self.files.wrapping_sub(other.files);
        self.flat = self.flat.wrapping_sub(other.flat);
        self.v3_dirs = self.v3_dirs.wrapping_sub(other.v3_dirs);
        self.expiring = self.expiring.wrapping_sub(other.expiring);
        self.leased = self.leased.wrapping_sub(other.leased);
        self.bytes = self.bytes.wrapping_sub(other.bytes);
    }
}

impl Sum for Totals {
    fn sum<I: Iterator<Item = Self>>(parts: I) -> Self {
        let mut sum = Self::default();
        parts.for_each(|part| sum += part);
        sum
    }
}
