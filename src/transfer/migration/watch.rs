//! Asks the etcd for one event.

use super::etcd::{Etcd, EtcdError, LISTING_BYTES_MAX, RESPONSE_TIMEOUT, index_of};
use crate::net::body::{self, BodyError};
use crate::v2_client::{ApiError, Response};
use std::time::Duration;

/// Time until it is certain that there is no event, although the index has increased. A busy machine
/// may send an event late, and a watcher would miss it.
pub(super) const CONFIRMED_SILENCE: Duration = Duration::from_millis(500);

/// Error 401 of the v2 API: the history no longer contains the index.
const EVENT_INDEX_CLEARED: u16 = 401;

/// The answer to one watch.
pub(super) enum Answer {
    /// The first event from the requested index on. The watch was registered at an index.
    Event(u64, Box<Response>),
    /// No event, and the index at which the watch was registered.
    Silent(u64),
    Cleared(u64),
}

/// Waits for the first event from `index` on. It must begin to arrive within `silence`.
pub(super) async fn watch(etcd: &Etcd, index: u64, silence: Duration) -> Result<Answer, EtcdError> {
    let mut response = etcd.get("/", &format!("wait=true&recursive=true&waitIndex={index}")).await?;
    let registered = index_of(&response)?;
    let is_error = !response.status().is_success();
    let invalid = |body: &[u8]| EtcdError::Invalid(String::from_utf8_lossy(body).into_owned());
    let first = match body::next_piece(&mut response, silence).await {
        Err(BodyError::Silent) => return Ok(Answer::Silent(registered)),
        first => first?.ok_or_else(|| EtcdError::Unreachable("the member stops".to_owned()))?,
    };
    let body = body::read_after(first, &mut response, LISTING_BYTES_MAX, RESPONSE_TIMEOUT).await?;
    if !is_error {
        let event = serde_json::from_slice(&body).map_err(|_| invalid(&body))?;
        return Ok(Answer::Event(registered, event));
    }
    let error: ApiError = serde_json::from_slice(&body).map_err(|_| invalid(&body))?;
    first_event(&error).map(Answer::Cleared).ok_or_else(|| invalid(&body))
}

/// The first index of the history, from the cause `the requested history has been cleared [7/3]`.
fn first_event(error: &ApiError) -> Option<u64> {
    let numbers = error.cause.rsplit_once('[').filter(|_| error.code == EVENT_INDEX_CLEARED)?.1;
    numbers.split('/').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_beginning_of_the_history_is_found() {
        let text = r#"{"errorCode":401,"message":"The event in requested index is outdated and cleared",
            "cause":"the requested history has been cleared [1004/1]","index":2003}"#;
        let error: ApiError = serde_json::from_str(text).unwrap();
        assert_eq!(first_event(&error), Some(1004));
        assert_eq!(first_event(&ApiError { code: 300, ..error }), None);
    }
}
