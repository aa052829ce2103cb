//! Lets a daemon pass its clients on while its own member cannot serve them.

use super::diverted::Diverted;
use futures_util::future::BoxFuture;
use std::fmt::Debug;
use std::sync::Arc;

/// Where the connections of clients go instead of this member.
pub trait Diversion: Debug + Send + Sync {
    /// Returns the work that carries the connection, and gives it back at its end.
    ///
    /// # Errors
    /// Returns the connection if this member serves its clients itself.
    fn divert(
        self: Arc<Self>,
        client: Diverted,
        uses_tls: bool,
    ) -> Result<BoxFuture<'static, Diverted>, Diverted>;

    /// Whether new connections reach a healthy member. `None` if this member serves them itself.
    fn is_well(&self) -> Option<bool>;

    /// Whether the machine has a member, but passes on its clients.
    fn is_detour(&self) -> bool;

    /// Returns when the connections that this member serves should be closed, so that their clients get diverted.
    fn next_beginning(&self) -> BoxFuture<'static, ()>;
}
