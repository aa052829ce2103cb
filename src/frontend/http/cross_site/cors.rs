//! Cross-origin resource sharing: lets pages of configured origins use the API from a browser.

use hyper::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE,
    ACCESS_CONTROL_REQUEST_HEADERS, CACHE_CONTROL, HeaderMap, HeaderValue, LINK, ORIGIN, VARY,
};

/// Returns whether the page that sends a request has an allowed origin.
pub(super) fn is_allowed(allowed: &[String], headers: &HeaderMap) -> bool {
    if allowed.is_empty() {
        return false;
    }
    let is_listed = |origin: &HeaderValue| allowed.iter().any(|allowed| origin == allowed.as_str());
    allows_all(allowed) || headers.get(ORIGIN).is_some_and(is_listed)
}

fn allows_all(allowed: &[String]) -> bool {
    allowed.iter().any(|allowed| allowed == "*")
}

/// The headers about origins in a response. By default, no page may read it.
#[derive(Default)]
pub(crate) struct Cors {
    /// The origin whose pages may read the response; `None` if the origin of the request is not
    /// allowed.
    origin: Option<HeaderValue>,
    /// Whether the page belongs to a member of the cluster.
    is_member: bool,
    /// Whether a preflight request asks for permission to send `Last-Event-ID`.
    last_event_id: bool,
}

impl Cors {
    /// Checks the origin of a request. Returns `None` if no origins are configured.
    pub(crate) fn check(allowed: &[String], headers: &HeaderMap) -> Option<Self> {
        if allowed.is_empty() {
            return None;
        }
        let origin = if allows_all(allowed) {
            Some(HeaderValue::from_static("*"))
        } else {
            headers.get(ORIGIN).filter(|_| is_allowed(allowed, headers)).cloned()
        };
        let requested = headers.get(ACCESS_CONTROL_REQUEST_HEADERS).and_then(|value| value.to_str().ok());
        let last_event_id =
            requested.is_some_and(|names| names.to_ascii_lowercase().contains("last-event-id"));
        Some(Self { origin, is_member: false, last_event_id })
    }

    /// The permissions for the web page of another member.
    pub(super) fn for_member(origin: HeaderValue) -> Self {
        Self { origin: Some(origin), is_member: true, last_event_id: false }
    }

    /// Adds the headers to the response.
    pub(crate) fn add_to(self, headers: &mut HeaderMap) {
        if self.origin.as_ref().is_none_or(|origin| origin != "*") {
            // Also for other origins. Otherwise, a cache could return their response to an allowed one.
            headers.append(VARY, HeaderValue::from_static("Origin"));
        }
        let Some(origin) = self.origin else { return };
        headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        let methods = "POST, GET, OPTIONS, PUT, DELETE";
        headers.insert(ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static(methods));
        let allowed = if self.last_event_id {
            "accept, content-type, authorization, last-event-id"
        } else {
            "accept, content-type, authorization"
        };
        headers.insert(ACCESS_CONTROL_ALLOW_HEADERS, HeaderValue::from_static(allowed));
        if self.is_member {
            // Without this, the browser would not use the certificate of the user.
            headers.insert(ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
            // Without this, the browser would ask before each request with a password.
            headers.insert(ACCESS_CONTROL_MAX_AGE, HeaderValue::from_static("600"));
        }
        // Only for the extensions (pages and event streams). Other responses have etcd's headers.
        if self.is_member || headers.contains_key(LINK) || headers.contains_key(CACHE_CONTROL) {
            headers.insert(ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static("Link, X-Etcd-Index"));
        }
    }
}
