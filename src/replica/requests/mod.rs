//! Requests of clients: writes until they are applied, and linearizable reads.
//!
//! `pending` stores the writes of local clients until they are applied. `propose` sends them to the
//! leader, or adds them to the `proposal_queue` if this member leads. `admission` refuses writes if
//! there is not enough space (`capacity`). `reads` implements the ReadIndex protocol.

pub(crate) mod batcher;
pub(crate) mod inquiry;
pub(crate) mod pending;
pub(crate) mod read_index;
pub(crate) mod reads;
pub(crate) mod window;
