//! The raft log: in memory (`memory`), on its way to the disk (`writes`, `persist`), and on its way
//! into the state (`ready`).

pub(crate) mod compaction;
pub(crate) mod memory;
pub(crate) mod persist;
pub(crate) mod position;
pub(crate) mod ready;
pub(crate) mod replay;
pub(crate) mod writes;
