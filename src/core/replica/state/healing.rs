//! The settings of self-healing, and the rules for newcomers. `membership::healing` acts on them.

use crate::proto::command::{HealingSettings, Newcomer, Newcomers};
use crate::replica::state::members::{ChangeError, MEMBERS_MAX, MemberInfo};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The command version that brings self-healing.
pub(super) const HEALING_VERSION: u32 = 5;

/// The command version in which a full cluster has a place for a missing zone, and stays full without self-healing.
pub(super) const PLACES_VERSION: u32 = 7;

/// The command version in which a full cluster has a place for each machine of its list.
const LIST_VERSION: u32 = 8;

/// The command version in which no change of the members lowers the size.
pub(super) const SIZE_VERSION: u32 = 9;

/// The settings of self-healing. They are the same on all members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Healing {
    /// Whether the leader moves votes and drops standbys.
    pub is_on: bool,
    /// The number of voters that the cluster should have.
    pub size: usize,
    /// The number of members with data at which the cluster is full.
    pub members_max: usize,
    /// How long a voter may be silent before it loses its vote. A shorter `remove_delay` has priority.
    pub vote_delay: Duration,
    /// How long a standby may be silent before it is dropped.
    pub remove_delay: Duration,
    /// How often a machine that found the cluster full asks for a place.
    pub sync_interval: Duration,
    /// Which machines with the token may join. This also applies while healing is off.
    pub newcomers: Newcomers,
}

impl Healing {
    /// The shortest vote delay and sync interval.
    pub const TIME_MIN: Duration = Duration::from_secs(1);

    /// The shortest remove delay, as in etcd 0.4.
    pub const REMOVE_DELAY_MIN: Duration = Duration::from_secs(2);

    /// The settings of a cluster with this number of voters, before anybody has changed them.
    #[must_use]
    pub const fn off(size: usize) -> Self {
        Self {
            is_on: false,
            size,
            members_max: 16,
            vote_delay: Duration::from_secs(30),
            // These two are the defaults of etcd 0.4.
            remove_delay: Duration::from_mins(30),
            sync_interval: Duration::from_secs(5),
            newcomers: Newcomers::Guarded,
        }
    }

    /// Returns the settings of a cluster, or the defaults for its members if it has none.
    #[must_use]
    pub fn or_defaults(settings: Option<Self>, members: &BTreeMap<u64, MemberInfo>) -> Self {
        settings.unwrap_or_else(|| Self::off(intended_voters(members)))
    }

    /// Returns these settings after a change. A value outside its range becomes the nearest valid one, as in
    /// etcd 0.4.
    #[must_use]
    pub fn changed(self, change: &HealingSettings) -> Self {
        let count = |new: Option<u32>, old| new.map_or(old, |count| (count as usize).clamp(1, MEMBERS_MAX));
        let time = |new: Option<u64>, old, min| new.map_or(old, |ms| Duration::from_millis(ms).max(min));
        Self {
            is_on: change.is_on.unwrap_or(self.is_on),
            size: count(change.size, self.size),
            members_max: count(change.members_max, self.members_max),
            vote_delay: time(change.vote_delay_ms, self.vote_delay, Self::TIME_MIN),
            remove_delay: time(change.remove_delay_ms, self.remove_delay, Self::REMOVE_DELAY_MIN),
            sync_interval: time(change.sync_interval_ms, self.sync_interval, Self::TIME_MIN),
            newcomers: change.newcomers.map_or(self.newcomers, |_| change.newcomers()),
        }
    }

    /// Returns all settings as they are stored.
    #[must_use]
    pub fn to_record(self) -> HealingSettings {
        HealingSettings {
            is_on: Some(self.is_on),
            size: Some(self.size as u32),
            members_max: Some(self.members_max as u32),
            vote_delay_ms: Some(self.vote_delay.as_millis() as u64),
            remove_delay_ms: Some(self.remove_delay.as_millis() as u64),
            sync_interval_ms: Some(self.sync_interval.as_millis() as u64),
            newcomers: Some(self.newcomers.into()),
        }
    }

    pub(crate) fn from_record(record: &HealingSettings) -> Self {
        Self::off(1).changed(record)
    }

    /// Whether the cluster heals itself, and has enough voters to survive the loss of a machine.
    #[must_use]
    pub fn guards_updates(&self) -> bool {
        self.is_on && self.size >= 3
    }

    /// Returns a zone whose loss would end the quorum, although the members are in enough zones to prevent that.
    #[must_use]
    pub fn crowded_zone<'a>(&self, members: &'a BTreeMap<u64, MemberInfo>) -> Option<&'a str> {
        let zones = |wanted: fn(&MemberInfo) -> bool| {
            members
                .values()
                .filter(move |info| wanted(info))
                .map(|info| &*info.description.zone)
                .filter(|it| !it.is_empty())
        };
        let usable = zones(|info| !info.standby || info.may_get_vote()).collect::<BTreeSet<_>>().len();
        let failures = self.size.saturating_sub(1) / 2;
        let could_spread =
            self.is_on && intended_voters(members) == self.size && usable * failures >= self.size;
        let of_voters = || zones(|info| !info.standby);
        of_voters().find(|zone| could_spread && of_voters().filter(|other| other == zone).count() > failures)
    }

    /// Checks whether the token is enough for a newcomer.
    ///
    /// # Errors
    /// The cluster is closed, or it has users and the newcomer has no certificate.
    pub fn check_token_suffices(&self, has_users: bool, is_certified: bool) -> Result<(), ChangeError> {
        match self.newcomers {
            Newcomers::Closed => Err(ChangeError::Closed),
            Newcomers::Guarded if has_users && !is_certified => Err(ChangeError::NotCertified),
            Newcomers::Guarded | Newcomers::Open => Ok(()),
        }
    }

    /// Whether there is a place for a newcomer from a zone, which may be empty. `version` is the enabled one.
    ///
    /// A full cluster that heals itself still takes a machine that may vote, if it has no standby that may, or if it
    /// needs the zone to spread its votes. So it exceeds its limit by at most one standby, and one machine for each voter.
    ///
    /// It also takes each machine of its list, because new machines ask there, and because forwarders store nothing
    /// and would found a second cluster. That adds one member for each of them, beside dead ones that will be dropped.
    #[must_use]
    pub fn has_place(
        &self,
        members: &BTreeMap<u64, MemberInfo>,
        version: u32,
        newcomer: &Newcomer,
        zone: &str,
    ) -> bool {
        let lacks_standby = || !members.values().any(MemberInfo::may_get_vote);
        let lacks_zone = || {
            let may_vote = members.values().filter(|info| !info.standby || info.may_get_vote());
            let zones: BTreeSet<&str> =
                may_vote.map(|info| &*info.description.zone).filter(|it| !it.is_empty()).collect();
            version >= PLACES_VERSION && !zone.is_empty() && !zones.contains(zone) && zones.len() < self.size
        };
        let is_needed = || self.is_on && !newcomer.declines_vote && (lacks_standby() || lacks_zone());
        let is_on_list = newcomer.is_on_list && version >= LIST_VERSION;
        members.len() < MEMBERS_MAX && (members.len() < self.members_max || is_on_list || is_needed())
    }
}

/// The number of voters, and of learners that wait for their vote.
pub(super) fn intended_voters(members: &BTreeMap<u64, MemberInfo>) -> usize {
    members.values().filter(|info| !info.standby).count()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::state::StandbyKind;

    #[test]
    fn a_change_keeps_the_other_settings_and_stays_in_range() {
        let before = Healing { is_on: true, newcomers: Newcomers::Closed, ..Healing::off(3) };
        assert_eq!(before.changed(&HealingSettings::default()), before);
        assert_eq!(Healing::from_record(&before.to_record()), before);

        let extreme = HealingSettings {
            size: Some(0),
            members_max: Some(1000),
            remove_delay_ms: Some(0),
            ..HealingSettings::default()
        };
        let after = Healing { size: 1, members_max: 64, remove_delay: Duration::from_secs(2), ..before };
        assert_eq!(before.changed(&extreme), after);
    }

    #[test]
    fn with_users_the_token_alone_is_not_enough() {
        for (newcomers, has_users, is_certified, expected) in [
            (Newcomers::Guarded, false, false, Ok(())),
            (Newcomers::Guarded, true, false, Err(ChangeError::NotCertified)),
            (Newcomers::Guarded, true, true, Ok(())),
            (Newcomers::Open, true, false, Ok(())),
            (Newcomers::Closed, false, true, Err(ChangeError::Closed)),
        ] {
            let healing = Healing { newcomers, ..Healing::off(3) };
            assert_eq!(healing.check_token_suffices(has_users, is_certified), expected, "{newcomers:?}");
        }
    }

    #[test]
    fn a_zone_is_crowded_only_if_the_votes_could_be_spread() {
        // Each letter is the zone of a member. The first ones vote.
        for (size, zones, crowded) in [
            (3, "abcb", None),
            (3, "bbca", Some("b")),
            (3, "bbcc", None),
            (5, "aabbc", None),
            (5, "abbbc", Some("b")),
            (1, "abc", None),
        ] {
            let member = |(id, zone): (u64, char)| {
                let mut info = MemberInfo {
                    standby: id > size,
                    standby_kind: StandbyKind::Spare,
                    ..MemberInfo::default()
                };
                info.description.zone = zone.into();
                (id, info)
            };
            let members = (1..).zip(zones.chars()).map(member).collect();
            assert_eq!(
                Healing { is_on: true, ..Healing::off(size as usize) }.crowded_zone(&members),
                crowded,
                "{zones}"
            );
        }
    }

    #[test]
    fn a_machine_of_the_list_has_a_place_since_version_8() {
        let healing = Healing { members_max: 3, ..Healing::off(3) };
        let newcomer = Newcomer { is_on_list: true, declines_vote: true, ..Newcomer::default() };
        for (count, version, has_place) in [(3, 8, true), (63, 8, true), (64, 8, false), (3, 7, false)] {
            let members = (1..=count).map(|id| (id, MemberInfo::default())).collect();
            assert_eq!(healing.has_place(&members, version, &newcomer, ""), has_place, "{count}, {version}");
        }
    }

    #[test]
    fn a_full_cluster_takes_only_machines_that_it_needs() {
        // Each letter is the zone of a member. The first three vote, and the others are standbys.
        for (zones, is_on, version, zone, declines_vote, has_place) in [
            ("aaa", true, 7, "a", false, true),
            ("aaa", true, 7, "a", true, false),
            ("aaa", false, 7, "a", false, false),
            ("aaaa", true, 7, "", false, false),
            ("aaaa", false, 7, "b", false, false),
            ("abab", true, 7, "c", false, true),
            ("abab", true, 6, "c", false, false),
            ("abab", true, 7, "c", true, false),
            ("ababc", true, 7, "c", false, false),
            ("ababc", true, 7, "d", false, false),
        ] {
            let member = |(id, zone): (u64, char)| {
                let mut info =
                    MemberInfo { standby: id > 3, standby_kind: StandbyKind::Spare, ..MemberInfo::default() };
                info.description.zone = zone.into();
                (id, info)
            };
            let members = (1..).zip(zones.chars()).map(member).collect();
            let healing = Healing { is_on, members_max: 3, ..Healing::off(3) };
            let newcomer = Newcomer { declines_vote, ..Newcomer::default() };
            assert_eq!(
                healing.has_place(&members, version, &newcomer, zone),
                has_place,
                "{zone:?} at {zones}"
            );
        }
    }
}
