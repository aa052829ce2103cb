//! Lets a request name the member that must answer it.
//!
//! In the recommended fleet, a client reaches only the daemon of its own machine, and the list of members has the
//! address of that daemon for each of them. So a command that examines each member sends the header [`MEMBER`]. The
//! daemon passes the request on through the peer port, and repeats the header in its response. An etcd ignores the
//! header, and answers for itself.

use hyper::HeaderMap;
use hyper::header::{HeaderName, HeaderValue};

/// The ID of a member in hexadecimal digits.
pub(crate) const MEMBER: HeaderName = HeaderName::from_static("x-quorate-member");

/// The address at which the v3 API lists a dead voter that serves only its own machine. It refuses connections.
pub(crate) const DEAD_ADDRESS: &str = "127.0.0.1:1";

/// Whether a member with these client URLs is listed at the [`DEAD_ADDRESS`].
pub(crate) fn is_dead(client_urls: &[String]) -> bool {
    matches!(client_urls, [url] if url.split_once("://").is_some_and(|(_, address)| address == DEAD_ADDRESS))
}

/// Why a response is discarded.
pub(crate) const NOT_ASKED: &str =
    "not asked, because several members have this URL, and its server passes no request on to them";

/// Returns the member that a request or a response names.
pub(crate) fn named_in(headers: &HeaderMap) -> Option<u64> {
    u64::from_str_radix(headers.get(MEMBER)?.to_str().ok()?, 16).ok()
}

/// The value of [`MEMBER`].
pub(crate) fn header_value(id: u64) -> HeaderValue {
    HeaderValue::try_from(format!("{id:x}")).expect("digits are valid")
}

/// The member that must answer a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Addressee {
    pub(crate) id: u64,
    /// Whether the URL of the request also stands for other members.
    pub(crate) shares_url: bool,
}

impl Addressee {
    /// Whether a response with these headers is about this member.
    pub(crate) fn has_answered(self, headers: &HeaderMap) -> bool {
        !self.shares_url || named_in(headers) == Some(self.id)
    }
}

/// A member in the list that clients get.
#[cfg(feature = "server")]
#[derive(Clone, Copy)]
pub(crate) struct Listed<'a> {
    pub(crate) id: u64,
    /// Empty until the member has started.
    pub(crate) name: &'a str,
    pub(crate) is_learner: bool,
    pub(crate) client_urls: &'a [String],
}

/// Where to ask one member.
#[cfg(feature = "server")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Way {
    pub(crate) url: String,
    pub(crate) addressee: Addressee,
}

#[cfg(feature = "server")]
impl Way {
    /// What the output of a command calls the member with this name: its URL, if that is enough.
    pub(crate) fn label(&self, name: &str) -> String {
        let Self { url, addressee } = self;
        if addressee.shares_url { format!("{} via {url}", crate::text::printable(name)) } else { url.clone() }
    }
}

/// Returns the ways to each member of a list, which has come from `endpoint`.
///
/// There is none to a member that has never started, and none to a standby without client URLs, which may be gone.
#[cfg(feature = "server")]
pub(crate) fn ways(members: &[Listed<'_>], endpoint: &str) -> Vec<Vec<Way>> {
    let is_shared =
        |url: &String| members.iter().filter(|member| member.client_urls.contains(url)).count() > 1;
    let ways_to = |member: &Listed<'_>| {
        let way = |url: &str, shares_url| Way {
            url: url.to_owned(),
            addressee: Addressee { id: member.id, shares_url },
        };
        let urls = if is_dead(member.client_urls) { &[] } else { member.client_urls };
        let own: Vec<Way> = urls.iter().filter(|url| !is_shared(url)).map(|url| way(url, false)).collect();
        match urls.first() {
            _ if !own.is_empty() => own,
            Some(shared) => vec![way(shared, true)],
            None if member.name.is_empty() || member.is_learner => Vec::new(),
            None => vec![way(endpoint, true)],
        }
    };
    members.iter().map(ways_to).collect()
}

#[cfg(all(test, feature = "server"))]
mod tests {
    use super::*;

    #[test]
    fn a_url_that_several_members_have_is_the_last_choice() {
        // A question mark stands for a URL that proves nothing.
        for (name, is_learner, urls, expected) in [
            ("a", false, "own other", "own other"),
            ("a", false, "shared own", "own"),
            ("a", true, "shared", "shared?"),
            ("a", false, "", "endpoint?"),
            ("a", false, "http://127.0.0.1:1", "endpoint?"),
            ("a", true, "", ""),
            ("", false, "", ""),
        ] {
            let (urls, shared): (Vec<_>, _) =
                (urls.split_whitespace().map(str::to_owned).collect(), ["shared".to_owned()]);
            let other = Listed { id: 2, name: "b", is_learner: false, client_urls: &shared };
            let found = ways(&[Listed { id: 1, name, is_learner, client_urls: &urls }, other], "endpoint");
            let show = |way: &Way| format!("{}{}", way.url, if way.addressee.shares_url { "?" } else { "" });
            assert_eq!(found[0].iter().map(show).collect::<Vec<_>>().join(" "), expected, "{urls:?}");
        }
    }

    #[test]
    fn at_a_shared_url_only_a_response_that_names_the_member_counts() {
        for (shares_url, named, expected) in
            [(false, None, true), (true, None, false), (true, Some(0xa), true), (true, Some(0xb), false)]
        {
            let headers = named.map(|id| (MEMBER, header_value(id))).into_iter().collect();
            assert_eq!(Addressee { id: 0xa, shares_url }.has_answered(&headers), expected, "{named:?}");
        }
    }
}
