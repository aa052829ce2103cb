//! How a cluster replaces its members. The flags that begin with `cluster-` are its first settings.

use super::clients::positive;
use super::flag::Group::Healing;
use super::flag::{DefaultValue, Flag, switch, text, valued};
use crate::server::config::HttpUrl;
use crate::server::config::cli::draft::{address, list, number};
use crate::text::user_input;
use std::time::Duration;

pub(super) static HEALING_FLAGS: &[Flag] = &[
    Flag {
        default: DefaultValue::Described(
            "on for a new cluster that quorate bootstraps from a discovery token, or from a member list and a secret",
        ),
        ..switch(
            Healing,
            "self-healing",
            |_| false,
            "quorate",
            "Replace dead voters with standbys, and remove dead standbys. This flag and the -cluster flags apply \
             until the cluster has stored these settings; then change them with `quorate healing`",
            |d, on| {
                d.config.self_healing = Some(on);
                Ok(())
            },
        )
    },
    text(
        Healing,
        "cluster-active-size",
        "N",
        "the size of the discovery token",
        "0.4",
        "Target number of voters",
        |d, v| {
            d.config.cluster_active_size = positive(v)?;
            Ok(())
        },
    ),
    valued(
        Healing,
        "cluster-max-members",
        "N",
        |c| c.cluster_max_members.to_string(),
        "quorate",
        "Maximum number of members that store data, up to 64. Additional machines forward client requests to the members",
        |d, v| {
            let count = number(v).ok().filter(|count| (1..=64).contains(count));
            d.config.cluster_max_members = count.ok_or("it must be a number from 1 to 64")?;
            Ok(())
        },
    ),
    valued(
        Healing,
        "cluster-vote-delay",
        "S",
        |c| c.cluster_vote_delay.as_secs().to_string(),
        "quorate",
        "How long a voter may be unreachable before a standby gets its vote, in seconds",
        |d, v| {
            d.config.cluster_vote_delay = seconds(v)?;
            Ok(())
        },
    ),
    valued(
        Healing,
        "cluster-remove-delay",
        "S",
        |c| c.cluster_remove_delay.as_secs().to_string(),
        "0.4",
        "How long a standby may be unreachable before it is removed, in seconds",
        |d, v| {
            d.config.cluster_remove_delay = seconds(v)?;
            Ok(())
        },
    ),
    valued(
        Healing,
        "cluster-sync-interval",
        "S",
        |c| c.cluster_sync_interval.as_secs().to_string(),
        "0.4",
        "How often a forwarder tries to become a member, in seconds",
        |d, v| {
            d.config.cluster_sync_interval = seconds(v)?;
            Ok(())
        },
    ),
    text(
        Healing,
        "zone",
        "NAME",
        "none",
        "quorate",
        "This machine's failure domain, such as an availability zone or rack. The cluster spreads its voters across zones",
        |d, v| {
            v.clone_into(&mut d.config.zone);
            Ok(())
        },
    ),
    switch(
        Healing,
        "may-vote",
        |c| c.may_vote,
        "quorate",
        "If false, this machine stays a standby. An initial member transfers its vote when a standby is ready",
        |d, on| {
            d.config.may_vote = on;
            Ok(())
        },
    ),
    text(
        Healing,
        "peers",
        "HOSTS",
        "none",
        "0.4",
        "Peer addresses of members, or a DNS name for them, as HOST:PORT. A machine joins through them if it finds \
         no member through discovery, or through a member list with a secret",
        |d, v| {
            // Alone, the member would form a cluster of its own.
            let advice =
                "-peers is not supported without a discovery token: use -initial-cluster or -discovery";
            d.unsupported_discovery = Some(advice.to_owned());
            for peer in list(v) {
                let url = peer.parse::<HttpUrl>().or_else(|_| address(&peer));
                d.config.peers.push(url.map_err(|error| format!("{peer:?}: {error}"))?);
            }
            Ok(())
        },
    ),
];

/// A number of seconds as in etcd 0.4, or a duration with a unit.
fn seconds(text: &str) -> Result<Duration, String> {
    let time = match text.trim().parse::<f64>() {
        Ok(seconds) => Duration::try_from_secs_f64(seconds).ok(),
        Err(_) => user_input::duration(text).ok(),
    };
    time.filter(|time| !time.is_zero())
        .ok_or_else(|| "it must be a positive number of seconds, or a time such as 10min".to_owned())
}
