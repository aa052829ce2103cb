//! Tells the operator for which voters a member without a leader waits.

use super::participation::RECOVERY;
use crate::member::alarms::LostQuorum;
use crate::proto::peer::Report;
use crate::proto::state::Member;
use crate::replica::{Obstacle, Participation, Replica, UNLISTED};

/// A round takes about two seconds with the default heartbeat interval.
const ROUNDS_PER_WARNING: u32 = 5;

/// Number of consecutive surveys of the other members without a leader.
#[derive(Default)]
pub(crate) struct LeaderlessSurveys(u32);

impl LeaderlessSurveys {
    /// Takes the answers to a complete survey. Logs advice for the operator after every [`ROUNDS_PER_WARNING`] rounds.
    pub(crate) fn note(&mut self, reports: &[(u64, Report)], id: u64, replica: &Replica) -> LostQuorum {
        // An operator has removed this member, or has made a recovery that it does not follow. This comes first,
        // because a suspended member may never notice that it has lost its leader.
        let mut memberships = reports.iter().flat_map(|(_, report)| &report.membership);
        if matches!(replica.participation(), Participation::Suspended(_))
            && memberships.any(|membership| membership.removed.contains(&id))
        {
            return LostQuorum { is_refused: true, ..LostQuorum::default() };
        }
        if !replica.has_lost_leader() {
            self.0 = 0;
            return LostQuorum::default();
        }
        self.0 += 1;
        let own = (id, replica.report());
        let awaited = awaited_voters(
            &reports.iter().filter(|(id, _)| *id != UNLISTED).chain([&own]).collect::<Vec<_>>(),
        );
        let assessed = replica.assess_recovery(reports);
        if assessed == Err(Obstacle::Refused) {
            return LostQuorum { is_refused: true, ..LostQuorum::default() };
        }

        if self.0.is_multiple_of(ROUNDS_PER_WARNING) {
            if !awaited.is_empty() {
                tracing::warn!(voters = awaited.join(", "), "there is no quorum: waiting for these voters");
            }
            if reports.is_empty() {
                warn_of_silence(replica);
            }
        }
        let survivor = match assessed {
            Ok(_) => replica.state().members.get(&id).map(|info| info.name.clone()),
            Err(Obstacle::NewerLog(name)) => Some(name),
            Err(_) => None,
        };
        LostQuorum { awaited_voters: awaited, survivor, is_refused: false }
    }
}

/// Returns the voters that have not answered, unless the others are a quorum. The member with the newest log
/// knows best who votes, because the votes may have moved while the others were off.
fn awaited_voters(reports: &[&(u64, Report)]) -> Vec<String> {
    let newest =
        reports.iter().map(|(_, report)| report).max_by_key(|report| (report.last_term, report.last_index));
    let Some(membership) = newest.and_then(|report| report.membership.as_ref()) else { return Vec::new() };
    let is_missing = |member: &&Member| {
        membership.voters.contains(&member.id) && reports.iter().all(|(id, _)| *id != member.id)
    };
    let describe = |member: &Member| format!("{} ({})", member.name, member.peer_urls.join(","));
    let missing: Vec<String> = membership.members.iter().filter(is_missing).map(describe).collect();
    if 2 * missing.len() < membership.voters.len() { Vec::new() } else { missing }
}

fn warn_of_silence(replica: &Replica) {
    let members = &replica.state().members;
    let urls: Vec<_> = members.values().flat_map(|info| &info.peer_urls).map(String::as_str).collect();
    tracing::warn!(
        members = urls.join(","),
        "no other member that this one lists answers, and there is no leader. This member keeps its \
         data and waits for one of them. If all their addresses have changed, set -initial-cluster to \
         the new ones, in place of -discovery. {RECOVERY}. Only if the cluster runs with new members and has all data, add this \
         member to it again with `quorate ctl member add`"
    );
}

#[cfg(test)]
#[test]
fn the_newest_log_decides_which_voters_are_missing() {
    use crate::proto::state::Membership;
    let report = |id: u64, last_index, voters: &[u64]| {
        let member = |id| Member {
            id,
            name: format!("m{id}"),
            peer_urls: vec![format!("u{id}")],
            ..Member::default()
        };
        let membership = Membership {
            voters: voters.to_vec(),
            members: (1..=5).map(member).collect(),
            ..Membership::default()
        };
        (id, Report { membership: Some(membership), last_index, ..Report::default() })
    };
    let (early, late, other) =
        (report(1, 10, &[1, 2, 3]), report(4, 20, &[3, 4, 5]), report(5, 20, &[3, 4, 5]));
    assert_eq!(awaited_voters(&[&early]), ["m2 (u2)", "m3 (u3)"]);
    assert_eq!(awaited_voters(&[&early, &late]), ["m3 (u3)", "m5 (u5)"]);
    assert_eq!(awaited_voters(&[&early, &late, &other]), [""; 0]);
}
