//! The settings that all HTTP clients share. `tests/tidy.rs` checks that no other file creates one.

use super::resolver::resolve;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::redirect::{Action, Attempt, Policy};
use std::net::SocketAddr;
use std::time::Duration;

/// What a member says if it refuses a connection. Clients look for this text.
pub(crate) const TOO_MANY_CONNECTIONS: &str = "the member has too many connections";

/// The wait for a lookup ends this long before the connect timeout, so that the error names the lookup.
const LOOKUP_MARGIN: Duration = Duration::from_millis(100);

/// About how long a silent address delays the next one. A forwarder waits only seconds for a member.
const TURN: Duration = Duration::from_millis(750);
const ROUNDS_MAX: u128 = 16;

/// Begins an HTTP client. The caller must add a TLS configuration.
///
/// `connect_timeout` includes the lookup and the TLS handshake. hyper divides it among the addresses of
/// a name. Without it, a silent first address would use up the time of every request.
pub(crate) fn builder(connect_timeout: Duration) -> reqwest::ClientBuilder {
    reqwest::Client::builder()
        .no_proxy()
        .redirect(Policy::custom(stay_inside_tls))
        .connect_timeout(connect_timeout)
        .dns_resolver(Resolver(connect_timeout.saturating_sub(LOOKUP_MARGIN)))
        .user_agent(concat!("quorate/", env!("CARGO_PKG_VERSION")))
}

/// A path can contain a secret, such as a discovery token.
fn stay_inside_tls(redirect: Attempt<'_>) -> Action {
    if redirect.url().scheme() != "https" && redirect.previous().iter().any(|url| url.scheme() == "https") {
        return redirect.error("redirect from https to http");
    }
    Policy::default().redirect(redirect)
}

/// [`resolve`] for reqwest, with this patience.
struct Resolver(Duration);

impl Resolve for Resolver {
    fn resolve(&self, name: Name) -> Resolving {
        let patience = self.0;
        Box::pin(async move {
            let addresses = resolve(name.as_str(), 0, patience).await?;
            Ok(Box::new(in_turns(&addresses, patience).into_iter()) as Addrs)
        })
    }
}

/// Repeats the addresses, so that hyper divides `time` into short turns.
fn in_turns(addresses: &[SocketAddr], time: Duration) -> Vec<SocketAddr> {
    let rounds = match addresses.len() {
        0 | 1 => 1,
        count => time.as_millis() / TURN.as_millis() / count as u128,
    };
    addresses.repeat(rounds.clamp(1, ROUNDS_MAX) as usize)
}

#[cfg(test)]
#[test]
fn several_addresses_share_a_long_timeout_in_short_turns() {
    let [a, b] = [1, 2].map(|last| SocketAddr::from(([127, 0, 0, last], 0)));
    assert_eq!(in_turns(&[a, b], TURN * 5), [a, b, a, b]);
    assert_eq!(in_turns(&[a, b], TURN), [a, b]);
    assert_eq!(in_turns(&[a], TURN * 5), [a]);
}
