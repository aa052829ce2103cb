//! The condition of this member, as health checks and statistics report it.

use super::app::App;
use crate::member::alarms::describe_directories;
use crate::member::{Alarm, Status};
use crate::replica::DiskHealth;
use crate::text::setting::{Audience, Remedy};

/// One condition, and the problem if it is not met.
pub(crate) type Check = (&'static str, Option<String>);

/// Whether `/health` returns 200.
pub(crate) fn is_healthy(app: &App, status: &Status) -> bool {
    readiness(app, status).iter().all(|(_, problem)| problem.is_none())
}

/// The conditions for a member that accepts reads and writes, as the ports report them.
pub(crate) fn readiness(app: &App, status: &Status) -> Vec<Check> {
    readiness_for(app, status, Audience::Operator)
}

pub(crate) fn readiness_for(app: &App, status: &Status, audience: Audience) -> Vec<Check> {
    // Only the port for metrics asks this member then.
    if let Some(is_well) = app.config.diversion.as_ref().and_then(|diversion| diversion.is_well()) {
        let problem = "this machine forwards its clients, and reaches no healthy member";
        return vec![("forwarding", (!is_well).then(|| problem.to_owned()))];
    }
    let starting = format!("this member is starting: {}", status.start_phase);
    let leader = match status.leader_contact {
        Some(age) => {
            format!("there is no leader; this member last heard from one {:.1} s ago", age.as_secs_f64())
        }
        None => "this member has not heard from a leader since it started".to_owned(),
    };
    let behind = "this member has not caught up with the leader, has no vote yet, cannot reach a majority, gets no \
                  answer to its reads, or loses large packets";
    let outdated = "the cluster does not list the present name and client URLs of this member yet";
    let lag = if status.healthy { is_listed_wrongly(app, status).then_some(outdated) } else { Some(behind) };
    let has_started = status.id != 0;
    let is_stalled = status.condition.disk == DiskHealth::Stalled;
    let has_leader = status.condition.leader != 0;
    let stall = app.member.describe_stall();
    let is_core_stalled = stall.is_some();
    vec![
        ("started", (!has_started).then_some(starting)),
        ("core", stall),
        ("membership", app.member.refusal().filter(|_| !is_core_stalled).map(|refusal| refusal.to_string())),
        ("leader", (has_started && !has_leader).then_some(leader)),
        ("disk", is_stalled.then(|| "the disk of this member does not finish its writes".to_owned())),
        ("caught-up", lag.filter(|_| has_leader && !is_stalled).map(str::to_owned)),
        ("probation", status.probation(&app.member.summary()).filter(|_| status.healthy)),
        ("writes", why_writes_fail(app, status, audience)),
    ]
}

/// Clients take their endpoints from the list of members, and etcd is only healthy once its entry there is current.
fn is_listed_wrongly(app: &App, status: &Status) -> bool {
    let summary = app.member.summary();
    let both = app.config.announcement.as_ref().zip(summary.members.get(&status.id));
    both.is_some_and(|((name, urls), listed)| listed.name != *name || listed.client_urls != *urls)
}

fn why_writes_fail(app: &App, status: &Status, audience: Audience) -> Option<String> {
    let has_alarm = |alarm| status.alarms.contains(&alarm);
    if let Some(loss) = app.member.lost_directory() {
        Some(format!("{loss}; unless other members are healthy, save a backup before this member stops"))
    } else if has_alarm(Alarm::DiskFull) {
        Some("the disk of this member is full; free some space".to_owned())
    } else if has_alarm(Alarm::Quota) {
        let summary = app.member.summary();
        let directories = describe_directories(summary.directories, summary.memory_bytes);
        Some(format!("the keys have reached the quota; {}. {directories}", Remedy::RaiseQuota.text(audience)))
    } else if has_alarm(Alarm::WritesRefused) {
        Some("the cluster refuses writes, because the disks of too many members are nearly full".to_owned())
    } else if !status.raised.is_empty() {
        Some("an operator has raised an alarm; `quorate ctl alarm disarm` ends it".to_owned())
    } else {
        None
    }
}

/// Whether a member can fail this check, and still serve reads of its own state.
pub(crate) fn needs_cluster(check: &str) -> bool {
    !matches!(check, "started" | "core" | "membership" | "writes")
}

/// Returns etcd's name for the Raft state of the member.
pub(crate) fn state(status: &Status) -> &'static str {
    if status.is_leader() { "StateLeader" } else { "StateFollower" }
}
