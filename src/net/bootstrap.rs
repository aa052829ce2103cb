//! Lets a request name the bootstrap that must serve it.
//!
//! Two clusters with the same settings have the same IDs, and announce the same client URLs. So a URL that a client has
//! learned from one cluster can lead to the other. Only the random value of each bootstrap tells them apart.
//!
//! A client sends the header [`BOOTSTRAP`] with the value that it expects, or with `any`. The member shows its own value
//! in the response. If it has another value than the expected one, or none yet, it does not execute the request. The
//! check is part of each request, because a load balancer or a name can lead elsewhere at any time.
//!
//! etcd ignores the header, and shows nothing.

use crate::history::HistoryId;
use hyper::HeaderMap;
use hyper::header::{HeaderName, HeaderValue};

/// In a request, `any` or `ID`. In a response, `none` or `ID-LATEST`. The numbers are hexadecimal.
const BOOTSTRAP: HeaderName = HeaderName::from_static("x-quorate-bootstrap");

/// What a member says if it refuses a request.
pub(crate) const REFUSAL: &str = "this member does not belong to the bootstrap that the request names";

/// Returns the history that the headers of a response show.
pub(crate) fn shown_in(headers: &HeaderMap) -> Option<HistoryId> {
    let (first, last) = headers.get(BOOTSTRAP)?.to_str().ok()?.split_once('-')?;
    Some(HistoryId {
        bootstrap: u64::from_str_radix(first, 16).ok()?,
        latest: u64::from_str_radix(last, 16).ok()?,
    })
}

/// Whether a response has the header, which proves that a member has sent it.
pub(crate) fn is_shown(headers: &HeaderMap) -> bool {
    headers.contains_key(BOOTSTRAP)
}

/// Adds a member's history to the headers of a response.
pub(crate) fn show(own: Option<HistoryId>, headers: &mut HeaderMap) {
    let value = own.map_or(HeaderValue::from_static("none"), |HistoryId { bootstrap, latest }| {
        HeaderValue::try_from(format!("{bootstrap:x}-{latest:x}")).expect("digits are valid")
    });
    headers.insert(BOOTSTRAP, value);
}

/// The [`HistoryId::bootstrap`] that may serve a request. `None` means any.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Expected(pub(crate) Option<u64>);

impl Expected {
    /// Returns `None` if a request lacks the header.
    pub(crate) fn named_in(headers: &HeaderMap) -> Option<Self> {
        let text = headers.get(BOOTSTRAP)?.to_str().ok()?;
        Some(Self(u64::from_str_radix(text, 16).ok()))
    }

    /// The header of a request.
    pub(crate) fn header(self) -> (HeaderName, HeaderValue) {
        let digits = |id| HeaderValue::try_from(format!("{id:x}")).expect("digits are valid");
        (BOOTSTRAP, self.0.map_or(HeaderValue::from_static("any"), digits))
    }

    /// Whether a member with this bootstrap may execute the request.
    pub(crate) fn admits(self, own: Option<HistoryId>) -> bool {
        self.0.is_none() || self.0 == own.map(|own| own.bootstrap)
    }

    /// Whether the headers of the response show that the member has not executed the request.
    pub(crate) fn is_refused(self, headers: &HeaderMap) -> bool {
        is_shown(headers) && !self.admits(shown_in(headers))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_member_and_the_client_agree_on_a_refusal() {
        let (own, recovered) =
            (HistoryId { bootstrap: 0xa, latest: 0xa }, HistoryId { bootstrap: 0xa, latest: 0xc });
        for (expected, member, is_served) in [
            (None, None, true),
            (None, Some(own), true),
            (Some(0xa), Some(own), true),
            (Some(0xa), Some(recovered), true),
            (Some(0xb), Some(own), false),
            (Some(0xa), None, false),
        ] {
            let request = HeaderMap::from_iter([Expected(expected).header()]);
            assert_eq!(Expected::named_in(&request).unwrap().admits(member), is_served);
            let mut response = HeaderMap::new();
            assert!(!Expected(expected).is_refused(&response), "an etcd refuses nothing");
            show(member, &mut response);
            assert_eq!(shown_in(&response), member);
            assert_eq!(Expected(expected).is_refused(&response), !is_served);
        }
    }
}
