//! Helps members to find each other after their addresses have changed.
//!
//! The transport finds a member that has moved if that member can call this one. If all members have
//! moved, they need the addresses in `-initial-cluster` or at the discovery service. These are only
//! hints: each member proves its identity wherever it answers.

use super::copies::{Own, stop_if_copied};
use crate::discovery::{self, DiscoveryRequest, DiscoveryService};
use crate::member::Member;
use crate::member::driver::input::DriverInput;
use crate::member::handle::Handle;
use crate::member::peers::connections::Peers;
use crate::server::config::Config;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;

/// How often a member without a leader asks the discovery service.
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(3);

/// The URLs in `-initial-cluster` by member id. The members are found by their names.
pub(crate) fn initial_cluster(
    config: &Config,
    members: &BTreeMap<u64, Member>,
) -> BTreeMap<u64, Vec<String>> {
    let urls = |(id, member): (&u64, &Member)| {
        let configured = config.initial_cluster.iter().find(|configured| configured.name == member.name)?;
        Some((*id, configured.peer_urls.iter().map(ToString::to_string).collect()))
    };
    members.iter().filter_map(urls).collect()
}

/// Looks for the other members until this one stops.
pub(crate) async fn find_members(
    config: Config,
    handle: Handle,
    peers: Peers,
    driver: mpsc::Sender<DriverInput>,
    own: Own,
    mut stopped: watch::Receiver<bool>,
) {
    let search = async {
        match config.discovery_service() {
            Some(service) => ask_discovery_service(service, &config, &handle, &peers).await,
            None => std::future::pending().await,
        }
    };
    tokio::select! {
        () = search => {}
        () = follow_introductions(own.introduced.clone(), &peers) => {}
        () = stop_if_copied(&handle, &peers, &driver, own, &config) => {}
        _ = stopped.wait_for(|stop| *stop) => {}
    }
}

/// Lets the transport find the peers where the cluster lists them now. A member that has just joined knows no keys, so
/// it would otherwise never accept a leader that has moved since.
async fn follow_introductions(mut introduced: watch::Receiver<BTreeMap<u64, Vec<String>>>, peers: &Peers) {
    while introduced.changed().await.is_ok() {
        peers.set_introduced(&introduced.borrow_and_update());
    }
    std::future::pending::<()>().await;
}

/// While there is no leader, exchanges addresses with the other members at the discovery service.
async fn ask_discovery_service(service: DiscoveryService, config: &Config, handle: &Handle, peers: &Peers) {
    let request = DiscoveryRequest {
        service,
        name: config.name.clone(),
        peer_urls: config.initial_advertise_peer_urls.iter().map(ToString::to_string).collect(),
        member_id: handle.status().id,
        phase: watch::Sender::default(),
    };
    loop {
        sleep(DISCOVERY_INTERVAL).await;
        let (status, summary) = (handle.status(), handle.summary());
        if status.condition.leader != 0 {
            continue;
        }
        let has_moved = summary.members.get(&status.id).is_some_and(|own| own.peer_urls != request.peer_urls);
        match discovery::exchange_addresses(&request, has_moved.then_some(status.cluster_id)).await {
            Ok(registered) => {
                let listed = summary.members.values().map(|it| (it.id, &it.peer_urls[..], !it.learner));
                let own = (status.id, &request.peer_urls[..]);
                peers.set_hints(discovery::hints(registered, status.cluster_id, own, listed));
            }
            Err(error) => {
                tracing::warn!(error = %error.message(config.audience), "cannot look for members that have moved");
            }
        }
    }
}
