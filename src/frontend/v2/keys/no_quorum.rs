//! Reads without the parameter `quorum` that no quorum has confirmed.
//!
//! They fail, and the error says how to ask for the data of this member. With `-strict-reads=false`, they get that
//! data at once, as with etcd. The header `X-Quorate-Stale` then says how old it may be.

use super::params::ReadRequest;
use super::read;
use super::reply;
use crate::frontend::http::headers::STALE;
use crate::frontend::http::response::Response;
use crate::frontend::shared::access::Caller;
use crate::frontend::shared::affinity::Affinity;
use crate::frontend::shared::app::App;
use crate::frontend::shared::registry;
use crate::frontend::shared::statistics::counters::Operation;
use crate::member::{BackendError, Consistency};
use crate::store::{ErrorCode, StoreError};
use hyper::Uri;
use hyper::header::HeaderValue;
use std::time::Duration;

/// Responds to a read that has failed with `error`.
pub(super) async fn handle(
    app: &App,
    caller: &Caller,
    request: ReadRequest,
    error: BackendError,
    uri: &Uri,
    affinity: &Affinity,
) -> Response {
    // With old registrations, a new member would form another cluster.
    if app.config.apis.strict_reads || registry::contains(&request.key) || error != BackendError::NoLeader {
        app.counters.count(Operation::Get, false);
        let cause = format!("{error}; quorum=false reads the data of this member, which may be outdated");
        return reply::error(&StoreError::new(ErrorCode::RaftInternal, cause, 0));
    }

    let request = ReadRequest { consistency: Consistency::Local, ..request };
    let result = read::handle(app, caller, &request, uri, affinity).await;
    let mut response = result.unwrap_or_else(|error| reply::backend_error(&error));
    app.counters.count_stale_read();
    // Read the age after the state, which may be newer, but not older.
    let age = HeaderValue::from_str(&describe(app.member.status().leader_contact));
    if let Ok(age) = age {
        response.headers_mut().insert(STALE, age);
    }
    response
}

fn describe(leader_contact: Option<Duration>) -> String {
    leader_contact.map_or_else(|| "unknown".to_owned(), |age| format!("{:.1}", age.as_secs_f64()))
}

#[cfg(test)]
#[test]
fn the_age_is_in_seconds() {
    assert_eq!(describe(Some(Duration::from_millis(12_432))), "12.4");
    assert_eq!(describe(None), "unknown");
}
