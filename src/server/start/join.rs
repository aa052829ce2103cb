//! Joins a running cluster: fetches the list of its members, which contains the id of this member.
//!
//! The list comes from a peer port (`GET /members`). A machine with a token first adds itself through a client
//! port (`POST /v2/members`), if the members do not offer `/join`. Nothing is saved here, so an interrupted start
//! can repeat both requests.

use super::peer_client::{PeerClient, REQUEST_TIMEOUT, read_json};
use crate::net::http;
use crate::replica::MemberInfo;
use crate::server::StartError;
use crate::server::config::Config;
use crate::server::tls::TlsPorts;
use crate::text::setting::Setting;
use crate::tls;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// How long to retry while no member answers. The other members may still be starting.
const TIMEOUT: Duration = Duration::from_secs(30);

/// How long to retry while no member lists this one. The members that answer may lag behind the
/// leader.
const NOT_LISTED_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Response header of the peer port with the id of the cluster.
pub(crate) const CLUSTER_ID_HEADER: &str = "x-etcd-cluster-id";

/// A running cluster that this member belongs to.
pub(crate) struct Joined {
    pub cluster_id: u64,
    pub member_id: u64,
    pub members: BTreeMap<u64, MemberInfo>,
}

/// A member in the response of `GET /members`.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ListedMember {
    id: u64,
    #[serde(default)]
    name: String,
    #[serde(rename = "peerURLs", default)]
    peer_urls: Vec<String>,
    #[serde(rename = "clientURLs", default)]
    client_urls: Vec<String>,
}

struct MemberList {
    cluster_id: u64,
    members: Vec<ListedMember>,
}

/// Finds this member in the running cluster of `peers`. An operator must have added it before.
///
/// # Errors
/// No member answers within [`TIMEOUT`], no member lists this one, or this member has already run
/// with another data directory.
pub(crate) async fn find_added(
    config: &Config,
    own_urls: &[String],
    peers: &[String],
    tls: &TlsPorts,
) -> Result<Joined, StartError> {
    let others: Vec<&str> = peers.iter().filter(|url| !own_urls.contains(url)).map(String::as_str).collect();
    if others.is_empty() {
        return Err(StartError::NoAnswer(format!(
            "{} names no other member",
            config.name_of(Setting::InitialCluster)
        )));
    }
    let client = PeerClient::new(tls);
    let started = Instant::now();
    let mut first_answer = None;
    let mut is_logged = false;
    loop {
        let mut failures = Vec::new();
        for url in &others {
            match fetch_members(&client, url).await {
                Ok(list) => {
                    // etcd sends the same list.
                    super::strangers::check_peer(&client, url).await?;
                    first_answer.get_or_insert_with(Instant::now);
                    if let Some(joined) = find_own(list, own_urls)? {
                        return Ok(joined);
                    }
                }
                Err(failure) => failures.push(failure),
            }
        }
        match first_answer {
            Some(first) if first.elapsed() >= NOT_LISTED_TIMEOUT => {
                return Err(StartError::NotAdded { name: config.name.clone(), urls: own_urls.join(",") });
            }
            None if started.elapsed() >= TIMEOUT => return Err(StartError::NoAnswer(failures.join("; "))),
            None if !is_logged => {
                is_logged = true;
                let reason = failures.join("; ");
                tracing::warn!(
                    reason,
                    "no member of the running cluster answers; trying again for {TIMEOUT:?}"
                );
            }
            _ => {}
        }
        sleep(RETRY_INTERVAL).await;
    }
}

/// Gets client URLs from the member at `peer`, and adds this member through one of them as a standby.
/// Succeeds if it was added before.
pub(crate) async fn request_standby(
    config: &Config,
    client: &PeerClient,
    peer: &str,
    cluster_id: u64,
    own_urls: &[String],
) -> Result<(), String> {
    let list = fetch_members(client, peer).await?;
    if list.cluster_id != cluster_id {
        return Err(format!("{peer} belongs to another cluster than the discovery token"));
    }
    if list.members.iter().any(|member| same_urls(&member.peer_urls, own_urls)) {
        return Ok(());
    }

    let client =
        tls::http_client(&config.client_tls, http::builder(REQUEST_TIMEOUT).timeout(REQUEST_TIMEOUT));
    let client = client.map_err(|error| error.to_string())?;
    let body = serde_json::json!({ "peerURLs": own_urls, "standby": true }).to_string();
    let mut failure =
        "no member has announced a client URL; without one, a running member must add this one".to_owned();
    let client_urls: Vec<String> = list.members.into_iter().flat_map(|member| member.client_urls).collect();
    for url in &client_urls {
        // The address of a dead member may belong to another cluster by now.
        let members = format!("{}/v2/members", url.trim_end_matches('/'));
        if !client.get(&members).send().await.is_ok_and(|response| cluster_of(&response) == Some(cluster_id))
        {
            failure = format!("no member of this cluster answers at {url}");
            continue;
        }
        let request = client.post(members).header("content-type", "application/json").body(body.clone());
        match request.send().await {
            Ok(response) if response.status().is_success() => return Ok(()),
            Ok(response) => {
                let status = response.status();
                let answer: serde_json::Value = read_json(response).await.unwrap_or_default();
                failure = format!("{url} refused to add this member: {status} {}", answer["message"]);
            }
            Err(error) => failure = format!("{url}: {error}"),
        }
    }
    Err(failure)
}

/// The peer URLs of the other members in the list.
pub(super) fn other_listed_urls(config: &Config) -> Vec<String> {
    let others = config.initial_cluster.iter().filter(|member| member.name != config.name);
    let urls = others
        .flat_map(|member| &member.peer_urls)
        .filter(|url| !config.initial_advertise_peer_urls.contains(url));
    urls.map(ToString::to_string).collect()
}

/// Returns one of these URLs at which a member answers whose cluster ID `is_wanted`.
pub(super) async fn find_member(
    config: &Config,
    urls: &[String],
    tls: &TlsPorts,
    is_wanted: impl Fn(u64) -> bool + Copy,
) -> Option<String> {
    let client = &PeerClient::new(tls);
    let ask = |url: String| async move {
        // Members that are at this step too do not answer, so the wait is short.
        let list = timeout(config.election_timeout * 2, fetch_members(client, &url)).await.ok()?.ok()?;
        is_wanted(list.cluster_id).then_some(url)
    };
    let asked: Vec<_> = urls.iter().cloned().map(ask).collect();
    futures_util::future::join_all(asked).await.into_iter().flatten().next()
}

fn cluster_of(response: &reqwest::Response) -> Option<u64> {
    u64::from_str_radix(response.headers().get(CLUSTER_ID_HEADER)?.to_str().ok()?, 16).ok()
}

async fn fetch_members(client: &PeerClient, peer: &str) -> Result<MemberList, String> {
    let failed = |error: reqwest::Error| format!("{peer}: {}", client.describe(error));
    let response =
        client.get(peer, "/members").await.and_then(reqwest::Response::error_for_status).map_err(failed)?;
    let cluster_id = cluster_of(&response)
        .ok_or_else(|| format!("{peer} does not send the id of its cluster: is it a Quorate member?"))?;
    let members = read_json(response).await.map_err(|error| format!("{peer}: {error}"))?;
    Ok(MemberList { cluster_id, members })
}

fn same_urls(theirs: &[String], own: &[String]) -> bool {
    let sorted = |urls: &[String]| {
        let mut urls = urls.to_vec();
        urls.sort_unstable();
        urls
    };
    sorted(theirs) == sorted(own)
}

/// Finds this member by its URLs. Returns `None` if it is not listed (yet).
///
/// # Errors
/// The listed member has a name, so this member has already run, and lost its data directory.
fn find_own(list: MemberList, own_urls: &[String]) -> Result<Option<Joined>, StartError> {
    let Some(own) = list.members.iter().find(|member| same_urls(&member.peer_urls, own_urls)) else {
        return Ok(None);
    };
    if !own.name.is_empty() {
        return Err(StartError::Replaced { id: own.id });
    }
    let member_id = own.id;
    let info = |member: ListedMember| {
        let ListedMember { id, name, peer_urls, client_urls } = member;
        (id, MemberInfo { name, peer_urls, client_urls, ..MemberInfo::default() })
    };
    let members = list.members.into_iter().map(info).collect();
    Ok(Some(Joined { cluster_id: list.cluster_id, member_id, members }))
}
