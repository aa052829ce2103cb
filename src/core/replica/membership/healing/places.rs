//! Chooses the standby that gives its place to a machine that waits at a full cluster.
//!
//! A standby that is gone usually keeps its place for the vote delay, because it may only restart. But the cluster
//! does not wait if it has no other standby for a vote.
//!
//! The leader drops that standby just before it adds the machine. Other members use the same rule to tell
//! whether it is worth asking the leader.
//!
//! A full cluster can exceed its limit by at most one standby, one machine for each voter, and the machines of its list.

use crate::proto::command::{HealingReason, Newcomer};
use crate::proto::peer::Outlook;
use crate::replica::state::members::MemberInfo;
use std::collections::BTreeMap;

/// Returns the standby that gives way, and why. There is one only if all standbys that may vote have stopped.
pub(crate) fn gives_way(
    members: &BTreeMap<u64, MemberInfo>,
    outlook: &Outlook,
    newcomer: &Newcomer,
) -> Option<(u64, HealingReason)> {
    if newcomer.declines_vote {
        return None;
    }
    let standbys = members.iter().filter(|(_, info)| info.may_get_vote());
    let stopped = standbys.map(|(id, info)| {
        let silence = outlook.silence_of(*id);
        Some((silence, *id, info.departure().filter(|_| !silence.is_zero())?))
    });
    let (_, id, reason) = stopped.collect::<Option<Vec<_>>>()?.into_iter().max()?;
    Some((id, reason))
}
