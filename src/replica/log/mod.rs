//! The raft log: in memory (`memory`), on its way to the disk (`writes`, `persist`), on its way into
//! the state (`ready`), and from the disk to a follower that is far behind (`backlog`).

pub(crate) mod compaction;
pub(crate) mod latency;
pub(crate) mod memory;
pub(crate) mod persist;
pub(crate) mod position;
pub(crate) mod replay;
pub(crate) mod writes;
