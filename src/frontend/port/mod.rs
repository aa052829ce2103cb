//! The client port.
//!
//! `accept` contains the listener, `slots` and `refusal` the limit of connections, `connection` the lifecycle of
//! a connection, `stream` the timeouts of its socket, and `detached` the watches that are served
//! without hyper. `probe` finds clients that no longer wait for a response. `http2` serves the
//! connections with HTTP/2. `dispatch` passes each request to its handler. `other_member` and `passed` are the two
//! ends of a request that names another member.

mod accept;
mod body;
mod connection;
mod detached;
mod dispatch;
mod handshake;
mod http2;
mod large_head;
mod other_bootstrap;
mod other_member;
pub(super) mod passed;
mod probe;
mod refusal;
mod rights;
mod slots;
pub(super) mod stream;
mod target;

pub use accept::serve;
pub(crate) use accept::serve_with_sockets;
