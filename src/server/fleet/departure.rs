//! Passes the vote of this member on before it stops.

use crate::member::handle::Handle;
use crate::member::{Status, Summary};
use crate::replica::{Description, MemberChange, Presence};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// How long a member tries to pass its vote on, in election timeouts.
struct DepartureTimeouts {
    in_all: u32,
    without_leader: u32,
}

/// A member that stops will return with its vote. Two timeouts without a leader are enough for a hand-over.
const STOPPING: DepartureTimeouts = DepartureTimeouts { in_all: 5, without_leader: 2 };

/// A member that leaves may not return. If several leave together, their votes move one after the other, which takes long
/// on slow disks. The whole exit still fits into the 30 seconds that Kubernetes allows by default.
const LEAVING: DepartureTimeouts = DepartureTimeouts { in_all: 20, without_leader: 10 };

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Tells the cluster that this member stops or leaves, and waits until it has no vote.
///
/// # Errors
/// Why the member may still have its vote.
pub(crate) async fn depart(
    handle: &Handle,
    description: Description,
    election_timeout: Duration,
) -> Result<(), &'static str> {
    let timeouts = if description.presence() == Presence::Leaving { LEAVING } else { STOPPING };
    let leaderless = async {
        while has_leader(&handle.status(), election_timeout * timeouts.without_leader) {
            sleep(POLL_INTERVAL).await;
        }
    };
    tokio::select! {
        biased;
        () = leaderless => Err("the cluster has no leader"),
        passed = timeout(election_timeout * timeouts.in_all, pass_vote(handle, description)) => {
            passed.unwrap_or(Err("no standby has taken its vote in time"))
        }
    }
}

/// A member that has just joined knows its leader before the first heartbeat, which is its first contact.
fn has_leader(status: &Status, silence_max: Duration) -> bool {
    status.leader_contact.map_or(status.condition.leader != 0, |age| age < silence_max)
}

async fn pass_vote(handle: &Handle, description: Description) -> Result<(), &'static str> {
    let (id, presence) = (handle.status().id, description.presence());
    let has_vote = |summary: &Summary| summary.members.get(&id).is_some_and(|own| !own.learner);
    let describe = async || {
        while handle
            .change_members(MemberChange::Describe { id, description: description.clone() })
            .await
            .is_err()
        {
            sleep(POLL_INTERVAL).await;
        }
    };
    let had_vote = has_vote(&handle.summary());
    // No member knows whether machines wait at a full cluster. If they do, one will soon get a place.
    let may_get_help = has_room_for_help(&handle.summary());
    describe().await;
    if !had_vote && !has_vote(&handle.summary()) {
        return Ok(());
    }

    loop {
        let summary = handle.summary();
        if !has_vote(&summary) {
            break;
        }
        if !may_get_help && !can_lose_vote(&summary, presence) {
            return Err("no standby can take its vote");
        }
        sleep(POLL_INTERVAL).await;
    }
    // The others need this member until they know that it has lost its vote. One more entry tells them, as
    // in `replica::membership::removals`.
    describe().await;
    Ok(())
}

/// Whether the cluster is full, and has a standby that has stopped and so gives its place away.
fn has_room_for_help(summary: &Summary) -> bool {
    let infos = &summary.member_infos;
    infos.len() >= summary.healing_settings().members_max
        && infos.values().any(|info| info.is_spare() && info.departure().is_some())
}

/// Whether it is worth waiting for the leader.
fn can_lose_vote(summary: &Summary, presence: Presence) -> bool {
    let voters = summary.members.values().filter(|member| !member.learner).count();
    let mut infos = summary.member_infos.values();
    infos.any(|info| {
        info.may_get_vote() && matches!(info.description.presence(), Presence::Running | Presence::Unknown)
    }) || voters > summary.healing_settings().size
        || (presence == Presence::Leaving && voters > 1)
}
