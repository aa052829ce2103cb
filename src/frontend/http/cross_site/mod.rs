//! Protects the keys from web pages in the browsers of users.
//!
//! Any web page can make a browser send requests to a member that only the user can reach. There
//! are two attacks:
//!
//! - **Cross-site requests.** The page cannot read the responses, but a form can write keys. So a
//!   browser may only change something if its page belongs to the cluster or to an origin in
//!   `-cors`. Browsers do not always name the page of a GET request, for example not for an image
//!   with `referrerpolicy="no-referrer"`. Then the request is refused too.
//! - **DNS rebinding.** The host name of the page first resolves to the server of the attacker, and
//!   then to the address of a member. The browser takes both for the same site, so the page can
//!   also read the responses. But the requests still contain the host name of the attacker. So
//!   browsers may only use host names that belong to the cluster.
//!
//! Other clients may use any host name, unless `-host-whitelist` is set. Cross-origin resource
//! sharing (`cors`) lets pages read the responses. The web page of a member may also use the other
//! members, because it shows all of them, and continues if its own member stops.

mod cors;
mod origin;

use self::cors::Cors;
use self::origin::{Origin, host_name};
use super::response::{self, Response};
use crate::frontend::shared::app::App;
use crate::frontend::shared::config::Browsers;
use crate::limits::browser::{SEC_FETCH_SITE, is_browser};
use crate::member::Member;
use hyper::header::{HOST, HeaderValue, ORIGIN};
use hyper::{HeaderMap, Method, Request, StatusCode, Uri};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// Returns the permissions of the page that sends a request; `None` if no header says that there is one.
pub(crate) fn allow(app: &App, headers: &HeaderMap) -> Option<Cors> {
    let is_member = |origin: &HeaderValue| {
        let summary = app.member.summary();
        let origin = origin.to_str().ok().and_then(Origin::parse);
        origin.is_some_and(|origin| Policy::new(app, &summary.members).is_member_origin(&origin))
    };
    match headers.get(ORIGIN) {
        Some(origin) if is_member(origin) => Some(Cors::for_member(origin.clone())),
        Some(_) => Some(Cors::check(&app.config.browsers.cors, headers).unwrap_or_default()),
        None => Cors::check(&app.config.browsers.cors, headers),
    }
}

/// Returns the origins of all members as source expressions of a Content-Security-Policy.
pub(crate) fn member_origins(app: &App) -> Vec<String> {
    let summary = app.member.summary();
    let policy = Policy::new(app, &summary.members);
    let mut origins: Vec<_> =
        policy.urls().filter_map(Origin::parse).map(|origin| origin.as_source()).collect();
    origins.sort_unstable();
    origins.dedup();
    origins
}

/// Returns the response to a forbidden request; `None` if the request is allowed. `changes` is
/// whether the request may change something.
pub(crate) fn refuse<T>(app: &App, request: &Request<T>, changes: bool) -> Option<Response> {
    let (method, uri, headers) = (request.method(), request.uri(), request.headers());
    if app.config.browsers.host_whitelist.is_empty() && !is_browser(headers) {
        return None;
    }
    let summary = app.member.summary();
    let (status, text) = Policy::new(app, &summary.members).check(method, uri, headers, changes).err()?;
    Some(response::closing(response::plain_error(status, text))) // the body was not read
}

/// The settings and the members that decide which requests are allowed.
struct Policy<'a> {
    cors: &'a [String],
    host_whitelist: &'a [String],
    /// The configured URLs of this member. The members do not know them before it has joined.
    client_urls: &'a [String],
    members: &'a BTreeMap<u64, Member>,
}

impl<'a> Policy<'a> {
    fn new(app: &'a App, members: &'a BTreeMap<u64, Member>) -> Self {
        let Browsers { cors, host_whitelist, client_urls, .. } = &app.config.browsers;
        Self { cors, host_whitelist, client_urls, members }
    }

    fn check(
        &self,
        method: &Method,
        uri: &Uri,
        headers: &HeaderMap,
        changes: bool,
    ) -> Result<(), (StatusCode, String)> {
        let host = headers.get(HOST).and_then(|host| host.to_str().ok());
        let host = uri.authority().map(hyper::http::uri::Authority::as_str).or(host).unwrap_or_default();
        if !self.host_whitelist.is_empty() && !self.is_known_host(host) {
            return Err(unknown_host(host, "-host-whitelist does not contain it"));
        }
        if !is_browser(headers) || cors::is_allowed(self.cors, headers) {
            return Ok(());
        }
        if !self.is_known_host(host) {
            return Err(unknown_host(host, "the request comes from a web browser"));
        }
        let is_cross_site = match (headers.get(ORIGIN), headers.get(SEC_FETCH_SITE)) {
            (Some(origin), _) => !origin.to_str().is_ok_and(|origin| self.is_own_origin(origin, host)),
            (None, Some(site)) => site == "cross-site",
            (None, None) if matches!(*method, Method::GET | Method::HEAD) && changes => {
                return Err((StatusCode::FORBIDDEN, UNKNOWN_PAGE.to_owned()));
            }
            (None, None) => false, // browsers send an origin with all other methods
        };
        if !changes || !is_cross_site {
            return Ok(());
        }
        let origin = headers.get(ORIGIN).and_then(|origin| origin.to_str().ok()).unwrap_or("another site");
        let text = format!(
            "403 Forbidden: the request comes from a web page of {origin}, which may not change anything here. \
             To allow it, start the members with -cors and the origin of the page.\n"
        );
        Err((StatusCode::FORBIDDEN, text))
    }

    /// Returns whether a `Host` can only mean a member of this cluster. An attacker cannot change
    /// the meaning of an IP address.
    fn is_known_host(&self, host: &str) -> bool {
        let Some(name) = host_name(host) else { return false };
        name == "localhost"
            || name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
            || self.host_whitelist.iter().any(|listed| listed == "*" || listed.eq_ignore_ascii_case(&name))
            || self.urls().any(|url| Origin::parse(url).is_some_and(|origin| origin.host == name))
    }

    /// Returns whether a page belongs to the server at `host`, or to another member.
    fn is_own_origin(&self, origin: &str, host: &str) -> bool {
        let Some(origin) = Origin::parse(origin) else { return false };
        origin.is_at(host) || self.is_member_origin(&origin)
    }

    fn is_member_origin(&self, origin: &Origin) -> bool {
        self.urls().filter_map(Origin::parse).any(|member| member.is_same(origin))
    }

    fn urls(&self) -> impl Iterator<Item = &str> {
        let listed = self.members.values().flat_map(|member| &member.client_urls);
        self.client_urls.iter().chain(listed).map(String::as_str)
    }
}

/// The response if a browser does not say whether a page or the user has caused a request.
const UNKNOWN_PAGE: &str = "403 Forbidden: the web browser does not say whether a page of another site has caused \
                            this request. Use another program, for example curl.\n";

/// As in etcd, the status is 421 (Misdirected Request).
fn unknown_host(host: &str, reason: &str) -> (StatusCode, String) {
    let text = format!(
        "421 Misdirected Request: the host name {host:?} is unknown, and {reason}. Use the IP address of the \
         member, or add the name to -host-whitelist.\n"
    );
    (StatusCode::MISDIRECTED_REQUEST, text)
}

#[cfg(test)]
#[path = "tests.rs"]
mod tests;
