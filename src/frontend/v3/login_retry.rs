//! Lets etcd's Go client repeat a login that has failed for a passing reason.
//!
//! This client logs in before each new stream. If that fails with a text that it knows from etcd, such as "no leader" or
//! "server stopped", it ends all its watches. After any other text with the code `UNAVAILABLE`, it tries again. Streams
//! mostly move at just such a moment, because their member has stopped or was the leader.

use super::methods::Method;
use crate::frontend::shared::app::App;
use crate::frontend::shared::resuming;
use hyper::HeaderMap;
use tonic::{Code, Status};

/// Whether the errors of a call must pass through [`reword`].
pub(super) fn applies_to(method: &Method, headers: &HeaderMap) -> bool {
    method.path == "/etcdserverpb.Auth/Authenticate" && resuming::is_go_client(headers)
}

/// Returns the error after which the client tries again, unless it has asked to be told that the leader is gone.
pub(super) fn reword(app: &App, needs_leader: bool, status: Status) -> Status {
    // The watch itself would get "no leader" in the same case, and not during an election or a start.
    let ends_watches = needs_leader && app.member.has_found_leader() && app.member.is_cut_off();
    if status.code() != Code::Unavailable || ends_watches {
        return status;
    }
    Status::unavailable(format!("{}; try the login again", status.message()))
}
