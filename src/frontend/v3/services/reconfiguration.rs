//! etcd's `--strict-reconfig-check`, for the edition for etcd 3.
//!
//! The asked member refuses a change unless enough voters have had a stable connection to it. Scripts
//! rely on this: they repeat a change until the cluster has settled after the previous one. The leader
//! still makes its own checks, which protect the quorum.

use crate::frontend::v3::call::Call;
use crate::frontend::v3::error::{self, Result};
use crate::replica::MemberChange;
use std::collections::BTreeMap;
use std::time::Duration;
use tonic::Code;

/// The age from which a connection is stable. Scripts wait for the five seconds of etcd, and a member may
/// need one of them to call a peer that has started.
const STABLE_AFTER: Duration = Duration::from_secs(4);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Connection {
    Down,
    Recent,
    Stable,
}

/// Fails if the cluster is not healthy enough for a change.
pub(super) fn check(call: &Call, change: &MemberChange) -> Result<()> {
    if !call.app.config.apis.needs_stable_peers {
        return Ok(());
    }
    let member = &call.app.member;
    let (own, summary, traffic) = (member.status().id, member.summary(), member.traffic());
    let connection = |id: u64| match traffic.peers.get(&id).filter(|peer| peer.connected) {
        _ if id == own => Connection::Stable,
        Some(peer) if peer.connected_for >= STABLE_AFTER => Connection::Stable,
        Some(_) => Connection::Recent,
        None => Connection::Down,
    };
    let voters = summary.members.values().filter(|member| !member.learner);
    let voters: BTreeMap<u64, Connection> = voters.map(|voter| (voter.id, connection(voter.id))).collect();
    if allows(&voters, change) {
        return Ok(());
    }
    let unstable = voters.iter().filter(|(_, connection)| **connection != Connection::Stable);
    tracing::info!(
        voters = unstable.map(|(id, _)| format!("{id:x}")).collect::<Vec<_>>().join(","),
        "refused a change of the members: these voters are down, or connected for less than {STABLE_AFTER:?}"
    );
    Err(error::etcd(Code::Unavailable, "unhealthy cluster"))
}

fn allows(voters: &BTreeMap<u64, Connection>, change: &MemberChange) -> bool {
    let stable = voters.values().filter(|connection| **connection == Connection::Stable).count();
    let quorum = |voters: usize| voters / 2 + 1;
    match change {
        // A single member must be able to grow, and the leader refuses to remove it.
        _ if voters.len() <= 1 => true,
        // The new member counts as a voter that is down, also if it is a learner.
        MemberChange::Add { .. } => stable >= quorum(voters.len() + 1),
        MemberChange::Remove { id } => match voters.get(id) {
            None | Some(Connection::Down) => true,
            Some(_) => stable > quorum(voters.len() - 1),
        },
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::Connection::{Down, Recent, Stable};
    use super::*;

    #[test]
    fn a_change_needs_a_quorum_of_stable_voters() {
        let add = MemberChange::Add { id: 9, peer_urls: Vec::new(), standby: true };
        // Whether a member can be added, and whether the first and the last voter can be removed.
        let table: [(&[Connection], [bool; 3]); 7] = [
            (&[Stable], [true, true, true]),
            (&[Stable, Stable], [true, true, true]),
            (&[Stable, Stable, Stable], [true, true, true]),
            (&[Stable, Stable, Recent], [false, false, false]),
            (&[Stable, Stable, Down], [false, false, true]),
            (&[Stable, Recent, Down], [false, false, true]),
            (&[Stable, Stable, Stable, Down], [true, true, true]),
        ];
        for (connections, expected) in table {
            let voters: BTreeMap<u64, Connection> = (1..).zip(connections.iter().copied()).collect();
            let remove = |id| allows(&voters, &MemberChange::Remove { id });
            assert_eq!(
                [allows(&voters, &add), remove(1), remove(voters.len() as u64)],
                expected,
                "{voters:?}"
            );
            assert!(remove(9), "a learner can always be removed");
        }
    }
}
