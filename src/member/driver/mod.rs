//! Runs the consensus core, and publishes the state that it applies.
//!
//! The core runs on one thread, together with the connections to the other members (`thread`). The
//! driver takes inputs from two queues: `input`, and `request_queue` for the requests of clients.
//! After each batch it publishes the applied state (`published`), then answers clients (`waiters`).

mod barrier;
pub(crate) mod change;
pub(crate) mod clock;
pub(crate) mod context;
mod diagnosis;
pub(crate) mod event_loop;
pub(crate) mod input;
pub(crate) mod published;
pub(crate) mod publisher;
pub(crate) mod request_queue;
pub(crate) mod short_history;
pub(crate) mod slow_requests;
pub(crate) mod thread;
pub(crate) mod view;
pub(crate) mod waiters;
pub(crate) mod watchdog;
