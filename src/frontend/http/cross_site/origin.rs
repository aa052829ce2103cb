//! Compares the origins of pages, the URLs of members, and the header `Host`.

use hyper::Uri;
use hyper::http::uri::Authority;

/// The scheme, host and port of a URL. Browsers omit the default port of a scheme.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Origin {
    is_https: bool,
    pub(super) host: String,
    port: u16,
}

impl Origin {
    /// Returns `None` if the text is not a URL of a web server, such as the origin `null`.
    pub(super) fn parse(url: &str) -> Option<Self> {
        let uri: Uri = url.parse().ok()?;
        let is_https = match uri.scheme_str()? {
            "http" => false,
            "https" => true,
            _ => return None,
        };
        let authority = uri.authority()?;
        Some(Self { is_https, host: normalized(authority), port: port(authority, is_https) })
    }

    /// Returns whether two origins belong to the same server.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        (self.is_https, self.port, self.address()) == (other.is_https, other.port, other.address())
    }

    /// The host. `localhost` is the same as 127.0.0.1.
    fn address(&self) -> &str {
        if self.host == "localhost" { "127.0.0.1" } else { &self.host }
    }

    /// The source expression of a Content-Security-Policy. It has no form for IPv6 addresses, so the
    /// result is the scheme alone for them.
    pub(super) fn as_source(&self) -> String {
        let scheme = if self.is_https { "https" } else { "http" };
        if self.host.starts_with('[') {
            format!("{scheme}:")
        } else {
            format!("{scheme}://{}:{}", self.host, self.port)
        }
    }

    /// Returns whether this is the origin of pages from the server at `host`. The scheme is
    /// ignored, because a proxy may have terminated TLS.
    pub(super) fn is_at(&self, host: &str) -> bool {
        host.parse::<Authority>()
            .is_ok_and(|host| normalized(&host) == self.host && port(&host, self.is_https) == self.port)
    }
}

/// Returns the name or address in a `Host` header, without the port.
pub(super) fn host_name(host: &str) -> Option<String> {
    host.parse::<Authority>().ok().map(|host| normalized(&host))
}

fn normalized(authority: &Authority) -> String {
    authority.host().trim_end_matches('.').to_ascii_lowercase()
}

fn port(authority: &Authority, is_https: bool) -> u16 {
    authority.port_u16().unwrap_or(if is_https { 443 } else { 80 })
}
