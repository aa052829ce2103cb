//! Uses what 0.6.0 has added to the API, and has the example of `Config::cluster_secret`.

use quorate::{Client, ClientBuilder, Error, StartError};
use std::path::Path;

#[test]
fn a_list_with_a_secret() {
    let secret = "only an example, not random".replace(' ', "---");
    let list = [("n1", ("10.0.0.1", 7001)), ("n2", ("10.0.0.2", 7001)), ("n3", ("10.0.0.3", 7001))];
    let config = quorate::Config::new("n1", "/var/lib/app")
        .peer_url(("10.0.0.1", 7001))
        .initial_cluster(list)
        .cluster_secret(secret);
    assert_eq!(config.validate(), Ok(()));
    assert!(config.cluster_secret.is_some_and(|secret: String| secret.starts_with("only")));
}

#[test]
fn errors_that_may_pass() {
    for (error, may_pass) in [
        (Error::NoQuorum as fn(String) -> Error, true),
        (Error::MaybeApplied, true),
        (Error::Unavailable, true),
        (Error::NoSpace, false),
        (Error::Invalid, false),
    ] {
        assert_eq!(error(String::new()).may_pass(), may_pass);
    }
}

/// Only compiled.
const _: fn(&Path) -> ClientBuilder =
    |dir| Client::builder().ca_file(dir.join("ca.crt")).identity_files("client.crt", dir.join("client.key"));
const _: fn(u64, String) -> StartError = |id, url| StartError::Copied { id, url };
