//! The flags with which a member finds its cluster, and the addresses of etcd 0.4.

use super::flag::{Flag, Group, switch, text, valued};
use crate::server::config::ClusterState;
use crate::server::config::cli::draft::{address, bind_address, number, peer_urls};
use Group::{Cluster, Etcd04};

pub(super) static CLUSTER_FLAGS: &[Flag] = &[
    text(
        Cluster,
        "initial-advertise-peer-urls",
        "URLS",
        "as listened on",
        "2.0",
        "URLs that other members use to reach this one",
        |d, v| {
            d.peer.advertise = Some(peer_urls(v)?);
            Ok(())
        },
    ),
    text(
        Cluster,
        "initial-cluster",
        "NAME=URL,...",
        "this member alone",
        "2.0",
        "All members of the cluster, including this one",
        |d, v| {
            d.set_initial_cluster(v);
            Ok(())
        },
    ),
    valued(
        Cluster,
        "initial-cluster-state",
        "STATE",
        |c| if c.initial_cluster_state == ClusterState::New { "new" } else { "existing" }.into(),
        "2.0",
        "new may bootstrap a cluster; existing only joins one",
        |d, v| {
            d.config.initial_cluster_state = match v {
                "new" => ClusterState::New,
                "existing" => ClusterState::Existing,
                _ => return Err("it must be \"new\" or \"existing\"".to_owned()),
            };
            Ok(())
        },
    ),
    valued(
        Cluster,
        "initial-cluster-token",
        "TOKEN",
        |c| c.initial_cluster_token.clone(),
        "2.0",
        "Distinguishes clusters that were created with the same addresses",
        |d, v| {
            v.clone_into(&mut d.config.initial_cluster_token);
            Ok(())
        },
    ),
    text(
        Cluster,
        "discovery",
        "URL",
        "none",
        "0.3",
        "Discovery URL, where the members of a new cluster find each other",
        |d, v| {
            d.config.discovery = Some(v.to_owned());
            Ok(())
        },
    ),
    text(
        Cluster,
        "discovery-endpoints",
        "URLS",
        "none",
        "3.6",
        "Client URLs of a v3 discovery service",
        |d, v| {
            d.config.discovery_v3.endpoints = crate::text::user_input::endpoint_names(v).collect();
            Ok(())
        },
    ),
    text(
        Cluster,
        "discovery-token",
        "TOKEN",
        "none",
        "3.6",
        "The new cluster's token at -discovery-endpoints",
        |d, v| {
            v.clone_into(&mut d.config.discovery_v3.token);
            Ok(())
        },
    ),
    text(
        Cluster,
        "discovery-srv",
        "DOMAIN",
        "none",
        "2.3",
        "Domain whose DNS SRV records for etcd-server (or etcd-server-ssl, with TLS) list the cluster members",
        |d, v| {
            d.config.discovery_srv = Some(v.to_owned());
            Ok(())
        },
    ),
    text(
        Cluster,
        "discovery-srv-name",
        "NAME",
        "none",
        "3.4",
        "Use the records for etcd-server-NAME, if the domain has several clusters",
        |d, v| {
            d.config.discovery_srv_name = Some(v.to_owned());
            Ok(())
        },
    ),
    valued(
        Cluster,
        "discovery-fallback",
        "WHAT",
        |c| if c.standby { "standby" } else { "exit" }.into(),
        "2.0",
        "What to do if the token's cluster has bootstrapped without this machine: standby (or proxy) joins it \
         without a vote, exit fails with an error",
        |d, v| {
            // A standby can replace an etcd proxy, because it serves clients too.
            d.config.standby = match v {
                "standby" | "proxy" => true,
                "exit" => false,
                _ => return Err("it must be \"standby\" or \"exit\"".to_owned()),
            };
            Ok(())
        },
    ),
    switch(
        Cluster,
        "strict-reconfig-check",
        |c| c.strict_reconfig_check,
        "2.3",
        "Reject membership changes that would cause a loss of quorum",
        |d, on| {
            d.config.strict_reconfig_check = on;
            Ok(())
        },
    ),
    switch(
        Cluster,
        "force-new-cluster",
        |c| c.force_new_cluster,
        "2.0",
        "Remove all other members from the cluster. Acts once: it removes none if the previous start also had this \
         flag. For disaster recovery after a permanent loss of quorum, prefer `quorate recover`",
        |d, on| {
            d.config.force_new_cluster = on;
            Ok(())
        },
    ),
    switch(
        Cluster,
        "small-revisions",
        |c| c.small_revisions,
        "quorate",
        "After -force-new-cluster or a restore, raise revisions by at most 10 million instead of to 13 digits, for clients with 32-bit numbers. Revisions may then repeat",
        |d, on| {
            d.config.small_revisions = on;
            Ok(())
        },
    ),
    text(
        Cluster,
        "accept-state-at",
        "INDEX",
        "none",
        "quorate",
        "Start even though the state differs from the other members at this log index",
        |d, v| {
            d.config.accept_state_at = Some(number(v)?);
            Ok(())
        },
    ),
    valued(
        Etcd04,
        "addr",
        "HOST:PORT",
        |c| c.advertise_client_urls[0].listen_address(),
        "0.1",
        "Address that clients use to reach this member",
        |d, v| {
            d.client.addr = Some(address(v)?);
            Ok(())
        },
    ),
    text(
        Etcd04,
        "bind-addr",
        "HOST[:PORT]",
        "the address in -addr, and 127.0.0.1",
        "0.1",
        "Where to listen for clients",
        |d, v| {
            d.client.bind_addr = Some(bind_address(v)?);
            Ok(())
        },
    ),
    valued(
        Etcd04,
        "peer-addr",
        "HOST:PORT",
        |c| c.initial_advertise_peer_urls[0].listen_address(),
        "0.1",
        "Address that other members use to reach this one. With auto, the member finds it from its route to the \
         discovery service, or from its entry in -initial-cluster",
        |d, v| {
            d.finds_peer_address = v == "auto";
            d.peer.addr = if d.finds_peer_address {
                None
            } else {
                Some(address(v).map_err(|error| error + ", and is not auto")?)
            };
            Ok(())
        },
    ),
    text(
        Etcd04,
        "peer-bind-addr",
        "HOST[:PORT]",
        "the address in -peer-addr",
        "0.1",
        "Where to listen for other members",
        |d, v| {
            d.peer.bind_addr = Some(bind_address(v)?);
            Ok(())
        },
    ),
];
