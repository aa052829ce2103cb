//! The table of all flags.

mod clients;
mod cluster;
mod discovery;
mod etcd;
mod flag;
mod healing;
mod member;
mod tls;
mod tuning;

pub(super) use flag::{Effect, Flag, Group};

use clients::CLIENT_FLAGS;
use cluster::CLUSTER_FLAGS;
use discovery::DISCOVERY_FLAGS;
use etcd::ETCD_FLAGS;
use healing::HEALING_FLAGS;
use member::MEMBER_FLAGS;
use tls::TLS_FLAGS;
use tuning::TUNING_FLAGS;

pub(super) fn all() -> impl Iterator<Item = &'static Flag> + Clone {
    [
        MEMBER_FLAGS,
        CLUSTER_FLAGS,
        HEALING_FLAGS,
        TLS_FLAGS,
        CLIENT_FLAGS,
        TUNING_FLAGS,
        DISCOVERY_FLAGS,
        ETCD_FLAGS,
    ]
    .into_iter()
    .flatten()
}

/// Finds a flag by its name or by an old name. Also returns the old name if it was used.
pub(super) fn find(name: &str) -> Option<(&'static Flag, Option<&'static str>)> {
    let alias = ALIASES.iter().find(|(old, _)| *old == name);
    let current = alias.map_or(name, |(_, current)| current);
    let flag = all().find(|flag| flag.name == current)?;
    Some((flag, alias.map(|(old, _)| *old)))
}

/// Names that etcd 0.4 deprecated.
pub(super) const ALIASES: &[(&str, &str)] = &[
    ("C", "peers"),
    ("CF", "peers-file"),
    ("n", "name"),
    ("c", "addr"),
    ("cl", "bind-addr"),
    ("s", "peer-addr"),
    ("sl", "peer-bind-addr"),
    ("d", "data-dir"),
    ("m", "max-result-buffer"),
    ("r", "max-retry-attempts"),
    ("f", "force"),
    ("maxsize", "cluster-active-size"),
    ("max-cluster-size", "cluster-active-size"),
    ("clientCAFile", "ca-file"),
    ("clientCert", "cert-file"),
    ("clientKey", "key-file"),
    ("serverCAFile", "peer-ca-file"),
    ("serverCert", "peer-cert-file"),
    ("serverKey", "peer-key-file"),
    ("snapshotCount", "snapshot-count"),
    ("peer-heartbeat-timeout", "peer-heartbeat-interval"),
];
