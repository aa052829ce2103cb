//! The client port.
//!
//! `accept` contains the listener, `places` the limit of connections, `connection` the lifecycle of
//! a connection, `stream` the timeouts of its socket, and `detached` the watches that are served
//! without hyper. `http2` serves gRPC. `dispatch` passes each request to its handler.

mod accept;
mod body;
mod connection;
mod detached;
mod dispatch;
mod handshake;
mod http2;
mod large_head;
mod places;
mod rights;
pub(super) mod stream;

pub use accept::serve;
