//! URLs of the form `http://host:port` or `https://host:port`.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::str::FromStr;

/// An `http://host:port` or `https://host:port`. It keeps the original text, because member ids are computed from it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HttpUrl {
    text: String,
    /// Without the brackets of an IPv6 address. Empty for `http://:port`.
    host: String,
    port: u16,
    is_https: bool,
    /// See [`HttpUrl::parse_peer`].
    is_socket: bool,
}

/// The reason why a text is not a valid [`HttpUrl`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum UrlError {
    /// The scheme is missing, or neither http nor https.
    #[error("URL scheme must be http or https: {0}")]
    Scheme(String),
    /// There is no valid host and port after the scheme.
    #[error("URL address does not have the form \"host:port\": {0}")]
    HostPort(String),
    /// Something follows after the port.
    #[error("URL must not contain a path: {0}")]
    Path(String),
}

impl HttpUrl {
    /// Reads a peer URL. As in etcd, it may also be `unix://name:number`, or `unixs://` with TLS. This is
    /// the Unix socket `name:number` in the working directory. The public constructors create no such URL.
    pub(crate) fn parse_peer(text: &str) -> Result<Self, UrlError> {
        let text = text.trim();
        let Some(rest) = text.strip_prefix("unix") else { return text.parse() };
        match format!("http{rest}").parse::<Self>() {
            Ok(url) if !url.host.is_empty() => Ok(Self { text: text.to_owned(), is_socket: true, ..url }),
            Err(UrlError::Scheme(_)) => Err(UrlError::Scheme(text.to_owned())),
            _ => Err(UrlError::HostPort(text.to_owned())),
        }
    }

    /// Returns the path of the Unix socket that a peer URL names, and the URL for requests on it.
    pub(crate) fn socket_of(peer_url: &str) -> Option<(String, Self)> {
        let url = Self::parse_peer(peer_url).ok().filter(Self::is_socket)?;
        Some((url.listen_address(), url.with_port(url.port)))
    }

    /// Whether [`Self::listen_address`] is the path of a Unix socket.
    pub(crate) fn is_socket(&self) -> bool {
        self.is_socket
    }

    /// Whether the URL says where to connect.
    pub(crate) fn is_dialable(&self) -> bool {
        self.is_socket || self.port != 0 && !self.host.is_empty()
    }

    /// The host. An IPv6 address has no brackets. Empty for `http://:port`.
    #[must_use]
    pub fn host(&self) -> &str {
        &self.host
    }

    /// The port. 0 lets the system choose one, and is only valid for listening.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Whether connections to this URL use TLS.
    #[must_use]
    pub fn is_https(&self) -> bool {
        self.is_https
    }

    /// The URL as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// The `host:port` to listen on. A URL without a host means all IPv4 interfaces.
    #[must_use]
    pub fn listen_address(&self) -> String {
        host_port(self.listen_host(), self.port)
    }

    /// Whether the host means all interfaces. Other machines cannot connect to such a URL.
    #[must_use]
    pub fn is_unspecified(&self) -> bool {
        self.host.is_empty() || self.ip().is_some_and(|ip| ip.is_unspecified())
    }

    /// Whether only this machine can reach the URL.
    #[must_use]
    pub fn is_loopback(&self) -> bool {
        self.is_socket
            || self.host.eq_ignore_ascii_case("localhost")
            || self.ip().is_some_and(|ip| ip.is_loopback())
    }

    /// The same URL with another port.
    pub(crate) fn with_port(&self, port: u16) -> Self {
        Self::with_scheme(self.is_https, &self.host, port)
    }

    /// The same URL with another host.
    pub(crate) fn with_host(&self, host: &str) -> Self {
        Self::with_scheme(self.is_https, host, self.port)
    }

    /// The host to listen on. A URL without a host means all IPv4 interfaces.
    pub(crate) fn listen_host(&self) -> &str {
        if self.host.is_empty() { "0.0.0.0" } else { &self.host }
    }

    /// Looks the host up, and blocks meanwhile.
    pub(crate) fn addresses(&self) -> std::io::Result<Vec<std::net::SocketAddr>> {
        super::resolver::look_up(self.listen_host(), self.port)
    }

    /// The same URL with `https`.
    #[must_use]
    pub fn to_https(&self) -> Self {
        Self::with_scheme(true, &self.host, self.port)
    }

    pub(crate) fn new(host: &str, port: u16) -> Self {
        Self::with_scheme(false, host, port)
    }

    fn with_scheme(is_https: bool, host: &str, port: u16) -> Self {
        let text = format!("{}://{}", scheme(is_https), host_port(host, port));
        Self { text, host: host.to_owned(), port, is_https, is_socket: false }
    }

    pub(crate) fn ip(&self) -> Option<IpAddr> {
        self.host.parse().ok().filter(|_| !self.is_socket)
    }
}

impl From<SocketAddr> for HttpUrl {
    /// `http://` and the address.
    fn from(address: SocketAddr) -> Self {
        Self::new(&address.ip().to_string(), address.port())
    }
}

impl<H: AsRef<str>> From<(H, u16)> for HttpUrl {
    /// `http://` with this host name or IP address, and this port. [`Config::validate`](crate::Config)
    /// checks the host.
    fn from((host, port): (H, u16)) -> Self {
        Self::new(host.as_ref(), port)
    }
}

impl From<HttpUrl> for String {
    fn from(url: HttpUrl) -> Self {
        url.text
    }
}

fn scheme(is_https: bool) -> &'static str {
    if is_https { "https" } else { "http" }
}

fn host_port(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

impl FromStr for HttpUrl {
    type Err = UrlError;

    fn from_str(text: &str) -> Result<Self, UrlError> {
        let text = text.trim();
        let Some((scheme_name, rest)) = text.split_once("://") else {
            return Err(UrlError::Scheme(text.to_owned()));
        };
        let is_https = scheme_name.eq_ignore_ascii_case("https");
        if !is_https && !scheme_name.eq_ignore_ascii_case("http") {
            return Err(UrlError::Scheme(text.to_owned()));
        }
        let (authority, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
        let (host, port) = split_host_port(authority).ok_or_else(|| UrlError::HostPort(text.to_owned()))?;
        if !path.is_empty() {
            return Err(UrlError::Path(text.to_owned()));
        }
        let text = format!("{}://{authority}", scheme(is_https));
        Ok(Self { text, host: host.to_owned(), port, is_https, is_socket: false })
    }
}

fn split_host_port(authority: &str) -> Option<(&str, u16)> {
    let (host, port) = authority.rsplit_once(':')?;
    if port.is_empty() || !port.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let port = port.parse().ok()?;
    if let Some(inner) = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        return inner.parse::<Ipv6Addr>().is_ok().then_some((inner, port));
    }
    let plain = host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
    plain.then_some((host, port))
}

impl fmt::Display for HttpUrl {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.text)
    }
}

impl fmt::Debug for HttpUrl {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.text)
    }
}

impl AsRef<str> for HttpUrl {
    fn as_ref(&self) -> &str {
        &self.text
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn accepts_host_and_port_only() {
        let cases: &[(&str, &str, u16, &str)] = &[
            ("http://127.0.0.1:4001", "127.0.0.1", 4001, "127.0.0.1:4001"),
            (" http://n1.example.com:1 ", "n1.example.com", 1, "n1.example.com:1"),
            ("http://[fd00::1]:7001", "fd00::1", 7001, "[fd00::1]:7001"),
            ("HTTP://[::]:80", "::", 80, "[::]:80"),
            ("http://:4001", "", 4001, "0.0.0.0:4001"),
            ("http://0.0.0.0:0", "0.0.0.0", 0, "0.0.0.0:0"),
        ];
        let secure: HttpUrl = "HTTPS://[::1]:1".parse().unwrap();
        assert!(secure.is_https() && secure.as_str() == "https://[::1]:1");
        for (text, host, port, listen) in cases {
            let url: HttpUrl = text.parse().unwrap_or_else(|error| panic!("{text}: {error}"));
            assert_eq!((url.host(), url.port()), (*host, *port), "{text}");
            assert_eq!(url.listen_address(), *listen, "{text}");
        }
    }

    #[test]
    fn other_urls_are_invalid() {
        let cases: &[(&str, &str)] = &[
            ("10.0.0.1:4001", "URL scheme must be http or https: 10.0.0.1:4001"),
            ("ftp://10.0.0.1:4001", "URL scheme must be http or https: ftp://10.0.0.1:4001"),
            ("http://h", "URL address does not have the form \"host:port\": http://h"),
            ("http://", "URL address does not have the form \"host:port\": http://"),
            ("http://h:", "URL address does not have the form \"host:port\": http://h:"),
            ("http://h:65536", "URL address does not have the form \"host:port\": http://h:65536"),
            ("http://h:+1", "URL address does not have the form \"host:port\": http://h:+1"),
            ("http://::1:80", "URL address does not have the form \"host:port\": http://::1:80"),
            ("http://[x]:80", "URL address does not have the form \"host:port\": http://[x]:80"),
            ("http://u:p@h:80", "URL address does not have the form \"host:port\": http://u:p@h:80"),
            ("http://h:80/", "URL must not contain a path: http://h:80/"),
            ("http://h:80?x", "URL must not contain a path: http://h:80?x"),
        ];
        for (text, expected) in cases {
            let error = text.parse::<HttpUrl>().expect_err(text);
            assert_eq!(error.to_string(), *expected);
        }
    }

    #[test]
    fn only_a_peer_url_can_name_a_unix_socket() {
        for (text, requests) in [("unix://m1:0", "http://m1:0"), ("unixs://m1:0", "https://m1:0")] {
            assert!(text.parse::<HttpUrl>().is_err());
            let url = HttpUrl::parse_peer(text).unwrap();
            assert!(url.as_str() == text && url.is_dialable() && url.is_loopback(), "{text}");
            assert_eq!(HttpUrl::socket_of(text), Some(("m1:0".to_owned(), requests.parse().unwrap())));
        }
        assert_eq!(HttpUrl::socket_of("http://m1:1"), None);
        for text in ["unix://m1", "unix://:1", "unix:///run/m1:1", "unix://../m1:1", "unixx://m1:1"] {
            assert!(HttpUrl::parse_peer(text).is_err(), "{text}");
        }
    }

    #[test]
    fn loopback_and_unspecified_addresses_are_detected() {
        for (text, loopback, unspecified) in [
            ("http://127.0.0.7:1", true, false),
            ("http://localhost:1", true, false),
            ("http://[::1]:1", true, false),
            ("http://[::]:1", false, true),
            ("http://0.0.0.0:1", false, true),
            ("http://:1", false, true),
            ("http://10.0.0.1:1", false, false),
        ] {
            let url: HttpUrl = text.parse().unwrap();
            assert_eq!((url.is_loopback(), url.is_unspecified()), (loopback, unspecified), "{text}");
        }
    }

    proptest! {
        #[test]
        fn parsing_never_panics_and_a_printed_url_can_be_parsed(text in "(http://)?\\PC{0,20}(:[0-9]{1,6})?") {
            if let Ok(url) = text.parse::<HttpUrl>() {
                prop_assert_eq!(url.to_string().parse::<HttpUrl>(), Ok(url));
            }
        }
    }
}
