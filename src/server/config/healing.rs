//! What the settings of a member mean for self-healing.

use super::Config;
use crate::replica::{Description, HealingSettings, Presence};
use crate::text::setting::Setting;
use std::time::Duration;

impl Config {
    /// Turns self-healing on, with this number of voters. A silent voter passes its vote to a standby after
    /// 30 s, or after `remove_delay` if that is shorter. A silent standby is dropped after `remove_delay`.
    ///
    /// A cluster that forms from a [discovery](Self::discovery) token, or from a list and a
    /// [secret](Self::cluster_secret()), heals itself without this call. It keeps its first size, and drops standbys
    /// after 30 minutes. The call has no effect on a cluster that has these settings already.
    #[must_use]
    pub fn keep_voters(mut self, voters: u32, remove_delay: Duration) -> Self {
        self.self_healing = Some(true);
        self.cluster_active_size = Some(voters);
        self.cluster_remove_delay = remove_delay;
        self
    }

    /// The settings that this member gives to a cluster that has none.
    pub(in crate::server) fn first_healing_settings(
        &self,
        is_founded_by_token: bool,
    ) -> Option<HealingSettings> {
        let ms = |time: Duration| Some(u64::try_from(time.as_millis()).unwrap_or(u64::MAX));
        self.self_healing.unwrap_or(is_founded_by_token && !self.is_etcd3).then(|| HealingSettings {
            is_on: Some(true),
            size: self.cluster_active_size,
            members_max: Some(self.cluster_max_members),
            vote_delay_ms: ms(self.cluster_vote_delay),
            remove_delay_ms: ms(self.cluster_remove_delay),
            sync_interval_ms: ms(self.cluster_sync_interval),
            newcomers: None,
        })
    }

    /// What this member says about itself while it runs.
    pub(in crate::server) fn description(&self) -> Description {
        Description {
            presence: Presence::Running.into(),
            zone: self.zone.clone(),
            declines_vote: !self.may_vote,
            has_token: self.can_join_by_itself(),
        }
    }

    /// Warns of settings that have no effect.
    pub(super) fn healing_warnings(&self) -> Vec<String> {
        let has_token = self.can_join_by_itself();
        let cluster_settings = |config: &Self| {
            let config = Self { self_healing: Some(true), ..config.clone() };
            config.first_healing_settings(false)
        };
        let mut warnings = Vec::new();
        if self.first_healing_settings(has_token).is_none()
            && cluster_settings(self) != cluster_settings(&Self::default())
        {
            warnings.push(format!(
                "{} and the other {} have no effect without {}: set that too, or remove them",
                self.name_of(Setting::ClusterActiveSize),
                self.audience.choose("-cluster flags", "cluster settings"),
                self.name_of(Setting::SelfHealing)
            ));
        }
        if !self.peers.is_empty() && !has_token {
            warnings.push(format!(
                "{} is not supported without a discovery token: use {} or {}",
                self.name_of(Setting::Peers),
                self.name_of(Setting::InitialCluster),
                self.name_of(Setting::Discovery)
            ));
        }
        warnings
    }
}
