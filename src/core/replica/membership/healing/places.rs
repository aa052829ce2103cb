//! Chooses the standby that gives its place to a machine that waits at a full cluster.
//!
//! The leader drops that standby just before it adds the machine. Other members use the same rule to tell
//! whether it is worth asking the leader.

use crate::proto::command::{Description, HealingReason, Presence};
use crate::proto::peer::Outlook;
use crate::replica::state::healing::Healing;
use crate::replica::state::members::MemberInfo;
use std::collections::BTreeMap;
use std::time::Duration;

/// A standby that has not said that it stops keeps its place for this long, or for a shorter vote delay. It may
/// be starting, or busy with a snapshot.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// Returns the standby that gives way to a machine with this description, and why.
pub(crate) fn gives_way(
    healing: &Healing,
    members: &BTreeMap<u64, MemberInfo>,
    outlook: &Outlook,
    newcomer: &Description,
) -> Option<(u64, HealingReason)> {
    let standbys = || members.iter().filter(|(_, info)| info.is_spare());
    let gone = standbys().filter_map(|(id, info)| {
        let silence = outlook.silence_of(*id);
        let is_dead = silence >= SILENCE_MAX.min(healing.vote_delay);
        let reason = info.departure().or(is_dead.then_some(HealingReason::Full))?;
        (!silence.is_zero()).then_some((silence, *id, reason))
    });
    if let Some((_, id, reason)) = gone.max() {
        return Some((id, reason));
    }

    // A member that has just joined has not named its zone yet, and may be from the missing one.
    let running =
        || members.iter().filter(|(id, _)| outlook.silence_of(**id).is_zero()).map(|(_, info)| info);
    let is_known = running().all(|info| info.description.presence() != Presence::Unknown);
    let can_vote = |info: &MemberInfo| !info.standby || info.may_get_vote();
    let count_in =
        |zone: &str| running().filter(|info| can_vote(info) && info.description.zone == zone).count();
    if !is_known || newcomer.declines_vote || newcomer.zone.is_empty() || count_in(&newcomer.zone) > 0 {
        return None;
    }

    // No zone loses its last member that can vote.
    let surplus = |info: &MemberInfo| match &info.description.zone {
        zone if zone.is_empty() || !can_vote(info) => usize::MAX,
        zone => count_in(zone).saturating_sub(1),
    };
    let (id, _) = standbys().filter(|(_, info)| surplus(info) > 0).max_by_key(|(_, info)| surplus(info))?;
    Some((*id, HealingReason::Zones))
}
