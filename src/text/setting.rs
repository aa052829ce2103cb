//! How messages name a setting. An operator knows it as a flag, and a program as a field of
//! [`Config`](crate::Config).
//!
//! A command stays in a message for a program if the crate has no call for it, such as `quorate import`.

/// Phrases of other members, and their replacements for a program; see [`Audience::reword`].
const PHRASES: [(&str, &str); 3] = [
    ("-discovery-fallback exit", "`Config::standby = false`"),
    ("quorate ctl upgrade finish", FINISH_UPGRADE),
    ("etcdctl upgrade finish", FINISH_UPGRADE),
];

/// Names the command too, because some tools print the errors of a [`Client`](crate::Client).
const FINISH_UPGRADE: &str = "call `Client::finish_upgrade`, or run `quorate ctl upgrade finish`";

/// What to do about an error of this process, if that differs between an operator and a program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Remedy {
    /// For an invalid cluster secret.
    NewSecret,
    /// For keys that have reached the quota.
    RaiseQuota,
    /// For a backup of a cluster that has no quorum.
    LocalBackup,
    /// For a member that has lost acknowledged data.
    Rejoin,
}

impl Remedy {
    pub(crate) const fn text(self, audience: Audience) -> &'static str {
        /// A text with a part that differs: the first one is for an operator, and the second for a program.
        macro_rules! text {
            ($before:literal, [$operator:literal, $program:literal], $after:literal) => {
                match audience {
                    Audience::Operator => concat!($before, $operator, $after),
                    Audience::Program => concat!($before, $program, $after),
                }
            };
        }
        match self {
            Self::NewSecret => {
                text!("", ["`quorate cert secret`", "`openssl rand -hex 32`"], " prints a new one")
            }
            Self::RaiseQuota => {
                text!(
                    "delete some, or increase ",
                    ["-quota-backend-bytes", "`Config::quota_backend_bytes`"],
                    ""
                )
            }
            Self::LocalBackup => text!(
                "Without a quorum, `quorate backup --local` saves the state of this member, in which the last writes \
                 may be missing. To recover the cluster, see ",
                ["`quorate recover` in repair.md", "`Server::recover`"],
                ""
            ),
            Self::Rejoin => text!(
                "with healthy peers, remove this member from the cluster, move its data directory away, and add it again; \
                 otherwise restore a backup. If this is the last data, `quorate backup --salvage --data-dir DIR --out \
                 FILE` saves what is consistent, and changes nothing. ",
                ["`quorate -force-new-cluster`", "`Config::force_new_cluster`"],
                " starts a copy of a running member, without its last writes"
            ),
        }
    }

    /// Changes this remedy in a text from that for an operator to that for `audience`.
    ///
    /// Only for [`StorageError`](crate::error::StorageError), whose released variants have no field for a remedy.
    pub(crate) fn readdress(self, text: &str, audience: Audience) -> String {
        text.replace(self.text(Audience::Operator), self.text(audience))
    }
}

/// For whom a message is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    /// Runs the program `quorate`.
    Operator,
    /// Embeds a member.
    Program,
}

impl Audience {
    /// The flag or the field of a setting.
    pub(crate) fn name(self, setting: Setting) -> &'static str {
        let (flag, field) = setting.names();
        self.choose(flag, field)
    }

    /// Chooses between two texts for the same thing, such as a command and a method.
    pub(crate) fn choose<T>(self, for_operator: T, for_program: T) -> T {
        match self {
            Self::Operator => for_operator,
            Self::Program => for_program,
        }
    }

    /// Adapts a message that a member has sent, which cannot know the audience. For a local error, use
    /// a [`Remedy`].
    pub(crate) fn reword(self, message: &str) -> String {
        let phrases = self.choose(&[][..], &PHRASES);
        phrases.iter().fold(message.to_owned(), |text, (old, new)| text.replace(old, new))
    }

    /// What adds a member to a cluster.
    pub(crate) fn add_member(self) -> &'static str {
        self.choose("`quorate ctl member add`", "`Client::add_member`")
    }

    /// What makes an added member join its cluster.
    pub(crate) fn join(self) -> &'static str {
        self.choose("-initial-cluster-state existing", "`Config::join`")
    }
}

macro_rules! settings {
    ($($name:ident: $flag:literal, $field:literal;)*) => {
        /// A setting that messages name.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum Setting {
            $($name,)*
        }

        impl Setting {
            fn names(self) -> (&'static str, &'static str) {
                match self {
                    $(Self::$name => (concat!("-", $flag), concat!("`Config::", $field, "`")),)*
                }
            }
        }

        #[test]
        fn all_flags_and_fields_exist() {
            $(tests::assert_exist($flag, $field);)*
        }
    };
}

settings! {
    AcceptStateAt: "accept-state-at", "accept_state_at";
    Addr: "addr", "client_url";
    AdvertiseClientUrls: "advertise-client-urls", "advertise_client_urls";
    AutoTls: "auto-tls", "auto_tls";
    CertFile: "cert-file", "client_tls.cert";
    ClientCertFile: "client-cert-file", "client_tls.client_cert";
    ClientKeyFile: "client-key-file", "client_tls.client_key";
    ClusterActiveSize: "cluster-active-size", "cluster_active_size";
    Cors: "cors", "cors";
    DataDir: "data-dir", "data_dir";
    Discovery: "discovery", "discovery";
    DiscoverySrv: "discovery-srv", "discovery_srv";
    ElectionTimeout: "election-timeout", "election_timeout";
    ForceNewCluster: "force-new-cluster", "force_new_cluster";
    HeartbeatInterval: "heartbeat-interval", "heartbeat_interval";
    HistoryBytes: "history-bytes", "history_bytes";
    HistoryEvents: "history-events", "history_events";
    InitialAdvertisePeerUrls: "initial-advertise-peer-urls", "initial_advertise_peer_urls";
    InitialCluster: "initial-cluster", "initial_cluster";
    InitialClusterState: "initial-cluster-state", "initial_cluster_state";
    InitialClusterToken: "initial-cluster-token", "initial_cluster_token";
    KeyFile: "key-file", "client_tls.key";
    ListenClientUrls: "listen-client-urls", "listen_client_urls";
    ListenPeerUrls: "listen-peer-urls", "listen_peer_urls";
    MaxConnectionsPerAddress: "max-connections-per-address", "max_connections_per_address";
    MaxRequestBytes: "max-request-bytes", "max_request_bytes";
    Name: "name", "name";
    PeerAddr: "peer-addr", "peer_url";
    PeerAutoTls: "peer-auto-tls", "peer_auto_tls";
    PeerCertAllowedCn: "peer-cert-allowed-cn", "peer_allowed.common_names";
    PeerCertFile: "peer-cert-file", "peer_tls.cert";
    PeerClientCertFile: "peer-client-cert-file", "peer_tls.client_cert";
    PeerClientKeyFile: "peer-client-key-file", "peer_tls.client_key";
    PeerKeyFile: "peer-key-file", "peer_tls.key";
    PeerTrustedCaFile: "peer-trusted-ca-file", "peer_tls.trusted_ca";
    Peers: "peers", "peers";
    ClusterSecret: "cluster-secret-file", "cluster_secret";
    QuotaBackendBytes: "quota-backend-bytes", "quota_backend_bytes";
    SelfHealing: "self-healing", "self_healing";
    SnapshotCount: "snapshot-count", "snapshot_count";
    StrictConfig: "strict-config", "strict_config";
    TlsMaxVersion: "tls-max-version", "tls_protocol.max_version";
    TlsMinVersion: "tls-min-version", "tls_protocol.min_version";
    TrustedCaFile: "trusted-ca-file", "client_tls.trusted_ca";
    WalDir: "wal-dir", "wal_dir";
}

#[cfg(test)]
mod tests {
    const FLAGS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/flags.md");
    const SOURCES: [&str; 3] = [
        include_str!("../server/config/mod.rs"),
        include_str!("../server/config/builder.rs"),
        include_str!("../tls/config.rs"),
    ];

    pub(super) fn assert_exist(flag: &str, field: &str) {
        let flags = std::fs::read_to_string(FLAGS).unwrap();
        assert!([' ', '`'].iter().any(|end| flags.contains(&format!("`-{flag}{end}"))), "{flag}");
        for name in field.split('.') {
            let forms = [format!("pub {name}:"), format!("pub fn {name}(")];
            assert!(SOURCES.iter().any(|source| forms.iter().any(|form| source.contains(form))), "{field}");
        }
    }
}
