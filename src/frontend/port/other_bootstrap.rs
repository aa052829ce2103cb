//! Refuses a request that is meant for another cluster. [`crate::net::bootstrap`] describes the header.

use crate::frontend::shared::app::App;
use crate::history::HistoryId;
use crate::net::bootstrap::{self, Expected};
use hyper::HeaderMap;

/// The result for a request that asks for the bootstrap.
#[derive(Clone, Copy)]
pub(super) struct Checked {
    own: Option<HistoryId>,
    pub(super) is_refused: bool,
}

impl Checked {
    /// Returns `None` if the request does not ask.
    pub(super) fn of(app: &App, request: &HeaderMap) -> Option<Self> {
        let (expected, own) = (Expected::named_in(request)?, app.member.history_id());
        Some(Self { own, is_refused: !expected.admits(own) })
    }

    /// Shows the bootstrap in the response. The client concludes from it whether the request was refused.
    pub(super) fn show(self, app: &App, response: &mut HeaderMap) {
        // A new cluster gets its value while the first request waits.
        let own = if self.is_refused { self.own } else { self.own.or_else(|| app.member.history_id()) };
        bootstrap::show(own, response);
    }
}
