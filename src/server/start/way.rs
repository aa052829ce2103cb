//! Chooses the way to start, from what the data directory contains and from the settings.

use super::saved_data::{backup_to_restore, etcd_log_to_take_over};
use crate::server::config::{Bootstrap, ClusterState, Config};
use crate::storage;
use std::path::PathBuf;

/// The data that a start could use.
#[derive(Clone, Debug, Default)]
struct Saved {
    has_member: bool,
    etcd_log: Option<PathBuf>,
    backup: Option<PathBuf>,
}

/// How a member gets its state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Way {
    /// It continues with its own data.
    Resume,
    /// It continues with its own data, but without the other members.
    ForceNewCluster,
    /// It takes over from an etcd, whose log is in this directory.
    TakeOver(PathBuf),
    /// It founds a cluster with the keys of this backup.
    Restore(PathBuf),
    /// It has no data, and an operator has added it to a running cluster.
    Join,
    /// It has no data, and founds a cluster alone or with the members of a list.
    Found,
    /// It has no data, and a [`Machine`](crate::fleet::Machine) decides between founding, joining and forwarding.
    Seek,
}

impl Way {
    /// Looks at the data directory, and changes nothing.
    pub(crate) fn of(config: &Config) -> Self {
        let saved = Saved {
            has_member: storage::has_member(&config.data_dir()),
            etcd_log: etcd_log_to_take_over(config),
            backup: backup_to_restore(config),
        };
        Self::choose(saved, config)
    }

    /// Data always has priority over the settings for a new cluster, which stay in most configurations for ever.
    fn choose(saved: Saved, config: &Config) -> Self {
        match saved {
            Saved { has_member: true, .. } if config.force_new_cluster => Self::ForceNewCluster,
            Saved { has_member: true, .. } => Self::Resume,
            Saved { etcd_log: Some(log), .. } => Self::TakeOver(log),
            Saved { backup: Some(file), .. } => Self::Restore(file),
            _ => Self::without_data(config),
        }
    }

    /// The way that the settings choose for an empty data directory.
    pub(crate) fn without_data(config: &Config) -> Self {
        match config.bootstrap() {
            Ok(Bootstrap::Discovery { .. }) => Self::Seek,
            Ok(_) if config.has_list_for_token() => Self::Seek,
            Ok(
                Bootstrap::Static { state: ClusterState::Existing, .. }
                | Bootstrap::Dns { state: ClusterState::Existing, .. },
            ) => Self::Join,
            // Invalid settings fail when the member uses them.
            Ok(_) | Err(_) => Self::Found,
        }
    }

    /// Whether the start has the data of a member, of a backup or of an etcd.
    pub(crate) fn has_data(&self) -> bool {
        !matches!(self, Self::Join | Self::Found | Self::Seek)
    }
}

#[cfg(test)]
#[test]
fn data_has_priority_over_the_settings() {
    let path = PathBuf::new;
    for (data, settings, expected) in [
        ("", "", Way::Found),
        ("", "force", Way::Found),
        ("", "list", Way::Found),
        ("", "list existing", Way::Join),
        ("", "token", Way::Seek),
        ("", "list secret", Way::Seek),
        ("", "list secret existing", Way::Seek),
        ("member", "token", Way::Resume),
        ("member etcd backup", "list existing", Way::Resume),
        ("member backup", "force", Way::ForceNewCluster),
        ("etcd backup", "force", Way::TakeOver(path())),
        ("backup", "token", Way::Restore(path())),
    ] {
        let mut config = Config::new("a", "data").peer_url(("127.0.0.1", 1));
        for setting in settings.split_whitespace() {
            match setting {
                "force" => config.force_new_cluster = true,
                "list" => config = config.initial_cluster([("a", ("127.0.0.1", 1)), ("b", ("127.0.0.1", 2))]),
                "secret" => config = config.cluster_secret("s".repeat(32)),
                "existing" => config.initial_cluster_state = ClusterState::Existing,
                _ => config = config.discovery("http://127.0.0.1:3/token"),
            }
        }
        let (etcd_log, backup) = (data.contains("etcd").then(path), data.contains("backup").then(path));
        let saved = Saved { has_member: data.contains("member"), etcd_log, backup };
        assert_eq!(Way::choose(saved, &config), expected, "{data:?} with {settings:?}");
    }
}
