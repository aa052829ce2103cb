//! Finds the members of a cluster with DNS SRV records, as etcd does.
//!
//! If the lookup fails for only one of the two names, the member warns, and starts if the other name lists it.
//! A host with records under both names gets the scheme of the peer URLs, or https if they have both.

use crate::net::resolver;
use crate::server::StartError;
use crate::server::config::{Config, HttpUrl};
use crate::text::setting::{Audience, Setting};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

/// The members in the DNS.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct DnsMembers {
    /// The URL of each member, in the same order on all members.
    pub urls: Vec<String>,
    /// The URL of this member.
    pub own_url: String,
}

/// Looks up the records of `_etcd-server<suffix>._tcp.<domain>` for http, and of
/// `_etcd-server-ssl<suffix>._tcp.<domain>` for https. One of them must belong to this member:
/// it contains one of its advertised URLs, or another name of the same address.
pub(super) async fn find_members(
    domain: &str,
    suffix: &str,
    config: &Config,
) -> Result<DnsMembers, StartError> {
    let advertised = &config.initial_advertise_peer_urls;
    let found = crate::discovery::dns::find_urls("etcd-server", suffix, domain).await;
    let found = found.map_err(|error| StartError::Dns(error.to_string()))?;
    let members =
        select(&found.urls.into_iter().collect(), advertised, config.audience).await.map_err(|reason| {
            let cause = found.failure.as_ref().map(|failure| format!("{failure}, and "));
            StartError::Dns(cause.unwrap_or_default() + &reason)
        })?;
    if let Some(failure) = found.failure {
        tracing::warn!("{failure}; continuing with the records of the other scheme");
    }
    tracing::info!(members = members.urls.join(","), "found the members in the DNS");
    Ok(members)
}

/// Chooses one URL for each member. A host with records for both schemes counts with the scheme of this
/// member, which is https if it has both.
async fn select(
    urls: &BTreeSet<String>,
    advertised: &[HttpUrl],
    audience: Audience,
) -> Result<DnsMembers, String> {
    let encrypted: Vec<HttpUrl> = advertised.iter().filter(|url| url.is_https()).cloned().collect();
    let own_url = match find_own(urls, &encrypted, audience).await {
        Ok(url) => url,
        Err(_) => find_own(urls, advertised, audience).await?,
    };
    let parse =
        |url: &String| url.parse().map_err(|error| format!("the record for {url} is invalid: {error}"));
    let all: Vec<HttpUrl> = urls.iter().map(parse).collect::<Result<_, _>>()?;
    let has_own_scheme = |url: &HttpUrl| url.is_https() == own_url.starts_with("https:");
    let covered: BTreeSet<&str> = all.iter().filter(|url| has_own_scheme(url)).map(HttpUrl::host).collect();
    let chosen = all.iter().filter(|url| has_own_scheme(url) || !covered.contains(url.host()));
    Ok(DnsMembers { urls: chosen.map(ToString::to_string).collect(), own_url })
}

/// Returns the URL of this member: one that it advertises, or one with the same addresses.
async fn find_own(
    urls: &BTreeSet<String>,
    advertised: &[HttpUrl],
    audience: Audience,
) -> Result<String, String> {
    if let Some(url) = advertised.iter().find_map(|url| urls.get(&url.as_str().to_ascii_lowercase())) {
        return Ok(url.clone());
    }
    let mut own = BTreeSet::new();
    for url in advertised {
        own.extend(addresses(url).await);
    }
    let mut found = Vec::new();
    for url in urls {
        let Ok(parsed) = url.parse::<HttpUrl>() else { continue };
        if advertised.iter().any(|own| own.is_https() == parsed.is_https())
            && !own.is_disjoint(&addresses(&parsed).await)
        {
            found.push(url.clone());
        }
    }
    let all = || urls.iter().cloned().collect::<Vec<_>>().join(", ");
    let advertised = || advertised.iter().map(HttpUrl::as_str).collect::<Vec<_>>().join(", ");
    match &found[..] {
        [url] => Ok(url.clone()),
        [] => Err(format!(
            "none of the members in the DNS ({}) has the address of this one ({}): set {}",
            all(),
            advertised(),
            audience.name(Setting::InitialAdvertisePeerUrls)
        )),
        _ => Err(format!("several records have the address of this member: {}", found.join(", "))),
    }
}

async fn addresses(url: &HttpUrl) -> BTreeSet<SocketAddr> {
    resolver::resolve(url.listen_host(), url.port(), Duration::MAX)
        .await
        .unwrap_or_default()
        .into_iter()
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_host_with_records_for_both_schemes_is_one_member() {
        let (plain, encrypted) = ("http://a:1 http://b:1 http://c:1", "https://a:2 https://b:2 https://c:2");
        let both = format!("{plain} {encrypted}");
        let mixed = "http://a:1 http://a:2 https://b:1";
        for (records, advertised, expected) in [
            (both.as_str(), "http://A:1", plain),
            (&both, "https://b:2", encrypted),
            (&both, "http://c:1 https://c:2", encrypted),
            (mixed, "http://a:2", mixed),
            (mixed, "https://b:1", mixed),
        ] {
            let own: Vec<HttpUrl> = advertised.split(' ').map(|url| url.parse().unwrap()).collect();
            let members = select(&records.split(' ').map(str::to_owned).collect(), &own, Audience::Operator)
                .await
                .unwrap();
            assert_eq!(members.urls.join(" "), expected, "{advertised}");
            assert!(members.urls.contains(&members.own_url), "{advertised}");
        }
    }

    #[tokio::test]
    async fn a_member_finds_itself_by_its_url_or_address() {
        let urls = ["http://localhost:7001", "http://10.0.0.2:7001", "https://127.0.0.1:7002"];
        let urls: BTreeSet<String> = urls.map(str::to_owned).into();
        let find = async |advertised: &str| {
            find_own(&urls, &[advertised.parse().unwrap()], Audience::Operator).await
        };
        assert_eq!(find("http://10.0.0.2:7001").await.unwrap(), "http://10.0.0.2:7001");
        assert_eq!(find("http://127.0.0.1:7001").await.unwrap(), "http://localhost:7001");
        for other in ["http://10.0.0.3:7001", "http://127.0.0.1:7002"] {
            let error = find(other).await.unwrap_err();
            assert!(error.contains(other) && error.contains("-initial-advertise-peer-urls"), "{error}");
        }
    }
}
