//! Writes the log and the checkpoints, and monitors the free space.

pub(crate) mod background;
pub(crate) mod checkpoint;
pub(crate) mod checkpoint_plan;
pub(crate) mod log_reader;
pub(crate) mod log_thread;
pub(crate) mod monitor;
pub(crate) mod presence;
