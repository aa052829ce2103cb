//! Stops one of two processes that run with copies of one data directory.
//!
//! Other voters refuse a copy. Nobody refuses a copy of the only voter, and each has a quorum, so that voter looks for its
//! copy: before it serves, and later, because the other one may have been out of reach. The process that started later stops.

use crate::discovery;
use crate::fleet::urls_of_original;
use crate::member::driver::input::DriverInput;
use crate::member::handle::Handle;
use crate::member::peers::connections::Peers;
use crate::member::{ServerError, StopCause, ids};
use crate::net::local_addresses::has_address;
use crate::server::StartError;
use crate::server::config::{Config, HttpUrl};
use crate::server::port_settings::transport_config;
use crate::server::start::member::RecoveredMember;
use crate::server::tls::TlsPorts;
use crate::server::wiring::peer_identity;
use crate::transport::{FoundCopy, find_copy};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};

/// How often the only voter looks for its copy.
const INTERVAL: Duration = Duration::from_secs(3);

/// How long a start waits for the token and its addresses. A member must start without its discovery service.
const TOKEN_PATIENCE: Duration = Duration::from_secs(2);

/// Returns an error if the only voter still answers at an `earlier` address, or at one that its token lists.
pub(crate) async fn find_original(
    config: &Config,
    tls: &TlsPorts,
    member: &RecoveredMember,
    earlier: Vec<String>,
    asks_token: bool,
) -> Option<StartError> {
    let RecoveredMember { identity, recovered, .. } = member;
    let (id, state, present) = (identity.member_id, &recovered.state, config.own_peer_urls());
    let (own, transport) = (peer_identity(config, identity), transport_config(config, tls));
    // Behind NAT, the machine never has its address.
    let ip_of = |url: &str| url.parse::<HttpUrl>().ok()?.ip().filter(|_| config.listens_on_peer_addr);
    let lacks = |url: &str| ip_of(url).is_some_and(|ip| !has_address(ip));
    let ask = async |known: Vec<String>| {
        let urls = urls_of_original(id, &state.membership.voters, &present, &known, lacks);
        find_copy(&own, 0, &transport, &urls).await
    };

    let at_token = async {
        let service = config.discovery_service().filter(|_| asks_token && state.membership.voters == [id])?;
        let token = discovery::read_token(&service, ids::cluster_id, config.audience).await.ok()?;
        ask(token.urls_of(identity.cluster_id)).await
    };
    let (at_earlier, at_token) = tokio::join!(ask(earlier), timeout(TOKEN_PATIENCE, Box::pin(at_token)));
    at_earlier.or(at_token.ok().flatten()).map(|FoundCopy { url, .. }| StartError::Copied { id, url })
}

/// What tells a member where a copy of it may run.
pub(crate) struct Own {
    /// The peer URLs that other members list, by member ID.
    pub introduced: watch::Receiver<BTreeMap<u64, Vec<String>>>,
    /// The peer URLs that this member has last overwritten at its token.
    pub replaced: watch::Receiver<Vec<String>>,
    /// This start has made the member a cluster of its own.
    pub is_recovered: bool,
}

/// Stops this member if it must give way to a copy. Never returns.
pub(super) async fn stop_if_copied(
    handle: &Handle,
    peers: &Peers,
    driver: &mpsc::Sender<DriverInput>,
    Own { introduced, replaced, is_recovered }: Own,
    config: &Config,
) {
    let id = handle.status().id;
    let listed = handle
        .summary()
        .member_infos
        .get(&id)
        .filter(|_| !is_recovered)
        .map_or_default(|own| own.peer_urls.clone());
    let FoundCopy { url, .. } = tokio::select! {
        copy = find_at_listed(handle, peers, listed.clone(), introduced) => copy,
        copy = find_other_only_voter(handle, peers, config, listed, replaced), if !is_recovered => copy,
    };
    let end = ServerError::new(StopCause::Copied, StartError::Copied { id, url }.message(config.audience));
    _ = driver.send(DriverInput::End(end)).await;
    std::future::pending::<()>().await;
}

/// Returns a copy at the address that the cluster lists. The other members reject this process anyway.
///
/// The own state may have an old address, so this looks again whenever another member has `introduced` one.
async fn find_at_listed(
    handle: &Handle,
    peers: &Peers,
    mut listed: Vec<String>,
    mut introduced: watch::Receiver<BTreeMap<u64, Vec<String>>>,
) -> FoundCopy {
    loop {
        if let Some(copy) = peers.find_copy(&listed).await {
            return copy;
        }
        if introduced.changed().await.is_err() {
            return std::future::pending().await;
        }
        listed = introduced.borrow_and_update().get(&handle.status().id).cloned().unwrap_or_default();
    }
}

/// Returns a copy to which the only voter must give way. `left` has the addresses that the cluster listed at this start.
async fn find_other_only_voter(
    handle: &Handle,
    peers: &Peers,
    config: &Config,
    mut left: Vec<String>,
    replaced: watch::Receiver<Vec<String>>,
) -> FoundCopy {
    let present = config.own_peer_urls();
    left.retain(|url| !present.contains(url));
    loop {
        sleep(INTERVAL).await;
        let (status, summary) = (handle.status(), handle.summary());
        if !summary.has_one_voter() || summary.member_infos.get(&status.id).is_none_or(|own| own.standby) {
            continue;
        }
        // Only the token tells the process at the old address of this one. Without it, both would keep running.
        let is_at_token = config.discovery_service().is_some()
            && summary.healing_settings().is_on
            && status.token_problem.is_none();
        if let Some(copy) = peers.find_copy(&left).await.filter(|copy| !copy.is_later || !is_at_token) {
            return copy;
        }
        let is_listed = |url: &String| summary.members.values().any(|member| member.peer_urls.contains(url));
        let urls: Vec<String> = replaced.borrow().iter().filter(|url| !is_listed(url)).cloned().collect();
        if let Some(copy) = peers.find_copy(&urls).await.filter(|copy| !copy.is_later) {
            return copy;
        }
    }
}
