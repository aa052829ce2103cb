//! Judges a cluster by the answers of its members. This module does no I/O.
//!
//! A member counts as running only if it has answered this command. The others notice a failure some seconds late.

use super::answer::{Answer, CONNECTED_AFTER_SECONDS, Cause, Check, Listed, Silence, connection_errors};
use super::lost_leader::LostLeader;
use super::problem::{COMPARE_SECRETS, Problem};
use crate::frontend::advice;
use crate::member::Alarm;
use serde::Serialize;

const READ_LOG: &str = "If this lasts, read its log.";

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Report {
    pub(super) healthy: bool,
    leader: Option<String>,
    pub(super) voters: Voters,
    /// How many more voters can fail at the same time.
    pub(super) failures_survived: Option<usize>,
    /// `None` while self-healing is off.
    pub(super) ready_standbys: Option<usize>,
    pub(super) members: Vec<Row>,
    pub(super) problems: Vec<Problem>,
    /// What an operator should know, although nothing is wrong.
    pub(super) notices: Vec<String>,
    /// Without a quorum, the name of the member with the newest log.
    survivor: Option<String>,
    #[serde(skip)]
    lacks_quorum: bool,
}

#[derive(Clone, Copy, Default, Serialize)]
pub(super) struct Voters {
    pub(super) listed: usize,
    pub(super) answering: usize,
    /// `None` while self-healing is off.
    pub(super) wanted: Option<usize>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Role {
    Leader,
    Follower,
    Learner,
    /// It has not answered, but another member still has a connection to it.
    Silent,
    Down,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Row {
    pub(super) id: String,
    pub(super) name: String,
    pub(super) role: Role,
    pub(super) has_vote: bool,
    /// As the cluster lists them.
    #[serde(rename = "peerURLs")]
    pub(super) peer_urls: Vec<String>,
    pub(super) zone: Option<String>,
    /// It has been down for at least this many seconds.
    pub(super) down_for: Option<u64>,
    pub(super) version: Option<String>,
    /// Committed entries that it has not applied.
    pub(super) lag: Option<u64>,
    /// From the leader, in seconds.
    pub(super) round_trip: Option<f64>,
    pub(super) used_bytes: Option<u64>,
    pub(super) quota_bytes: Option<u64>,
    pub(super) free_disk_bytes: Option<u64>,
    /// The fingerprints of its cluster secret, or `none`.
    pub(super) secret: Option<String>,
    alarms: Vec<String>,
}

impl Report {
    pub(super) fn new(listed: &[Listed], answers: &[Answer], silences: &[Silence]) -> Self {
        let newest = answers.iter().max_by_key(|answer| (answer.working_leader().is_some(), answer.term));
        let leader = newest.and_then(Answer::working_leader).cloned();
        let mut report = Self { healthy: true, leader, ..Self::default() };
        report.count_voters(listed, answers);

        if answers.is_empty() {
            report.add_no_answer(silences);
        } else if answers.iter().any(|one| answers.iter().any(|other| one.is_foreign_to(other))) {
            report.add(
                "the endpoints belong to several clusters",
                "Correct --endpoints, or -advertise-client-urls.",
            );
        } else if report.leader.is_none() && !answers.iter().all(|answer| answer.fails(Check::Started)) {
            let LostLeader { problem, lacks_quorum, survivor } = LostLeader::new(answers);
            report.problems.push(problem);
            (report.healthy, report.lacks_quorum, report.survivor) = (false, lacks_quorum, survivor);
        }
        for member in listed {
            report.add_member(member, answers, silences);
        }
        for answer in answers {
            report.judge(answer);
            for other in answers {
                report.judge_link(answer, other);
            }
        }
        report.members.sort_by(|one, other| one.name.cmp(&other.name));
        report
    }

    fn add(&mut self, text: impl Into<String>, remedy: impl Into<String>) {
        self.healthy = false;
        let problem = Problem::new(text, remedy);
        if !self.problems.contains(&problem) {
            self.problems.push(problem);
        }
    }

    /// Takes the margin that the leader has measured, but counts no member that has not answered.
    fn count_voters(&mut self, listed: &[Listed], answers: &[Answer]) {
        // The other members repeat what the leader has told them.
        let informed = answers.iter().max_by_key(|answer| {
            (answer.failures_survived.is_some(), self.leader.as_ref() == Some(&answer.id))
        });
        let Some(informed) = informed else { return };
        let answering = || listed.iter().filter(|member| answers.iter().any(|answer| answer.id == member.id));
        self.voters = Voters {
            listed: listed.iter().filter(|member| !member.is_learner).count(),
            answering: answering().filter(|member| !member.is_learner).count(),
            wanted: informed.wanted_voters,
        };
        let spare_voters = self.voters.answering.checked_sub(self.voters.listed / 2 + 1);
        self.failures_survived = informed.failures_survived.map(|count| count as usize).min(spare_voters);
        let standbys = answering().filter(|member| member.is_learner).count();
        self.ready_standbys = informed.ready_standbys.map(|count| standbys.min(count as usize));
    }

    fn add_no_answer(&mut self, silences: &[Silence]) {
        let reasons: Vec<_> = silences.iter().map(|silence| silence.reason.as_str()).collect();
        let has = |cause| reasons.iter().any(|reason| Cause::of(reason) == cause);
        let remedy = if has(Cause::UsersUnknown) {
            "It is starting, or has not got the keys yet. Repeat this command in a few seconds, or ask another machine. \
             If this lasts after a recovery, see \"If the recovered member is lost\" (repair.md)."
        } else if has(Cause::TooManyConnections) {
            "Find the program that keeps them open, or raise the member's limits (limits.md)."
        } else {
            "Check --endpoints, the certificates and the password, and whether the members run."
        };
        self.add(format!("no member answers: {}", reasons.join("; ")), remedy);
    }

    fn add_member(&mut self, member: &Listed, answers: &[Answer], silences: &[Silence]) {
        let id = &member.id;
        let answer = answers.iter().find(|answer| answer.id == *id);
        let silence = silences.iter().find(|silence| silence.member == *id);
        let witness =
            answers.iter().find(|other| other.link_to(id).is_some_and(|link| link.connected == Some(true)));
        let role = match (answer, witness) {
            (None, None) => {
                self.add_down(member, answers, silence);
                Role::Down
            }
            (None, Some(witness)) => {
                self.add_silent(member, witness, silence);
                Role::Silent
            }
            _ if self.leader.as_ref() == Some(id) => Role::Leader,
            _ if member.is_learner => Role::Learner,
            _ => Role::Follower,
        };

        // The leader knows best. Another member may have lost its connection long before the failure.
        let leader = answers.iter().find(|answer| self.leader.as_ref() == Some(&answer.id));
        let down_for = |answer: &Answer| answer.link_to(id)?.down_for;
        let down_for = leader.and_then(down_for).or_else(|| answers.iter().filter_map(down_for).min());
        self.members.push(Row {
            id: id.clone(),
            name: member.name.clone(),
            role,
            has_vote: !member.is_learner,
            peer_urls: member.peer_urls.clone(),
            zone: (!member.zone.is_empty()).then(|| member.zone.clone()),
            down_for: down_for.filter(|_| role == Role::Down),
            version: answer.map(|answer| answer.version.clone()),
            lag: answer.zip(leader).map(|(answer, leader)| leader.committed.saturating_sub(answer.applied)),
            round_trip: answer.and(leader).and_then(|leader| leader.link_to(id)?.round_trip),
            used_bytes: answer.and_then(|answer| answer.used_bytes),
            quota_bytes: answer.and_then(|answer| answer.quota_bytes),
            free_disk_bytes: answer.and_then(|answer| answer.free_disk_bytes),
            secret: answer.and_then(|answer| answer.secret.clone()),
            alarms: answer.map_or_default(|answer| answer.alarms.clone()),
        });
    }

    /// A connection outlasts a power cut by some seconds, so that of the `witness` proves nothing yet.
    fn add_silent(&mut self, member: &Listed, witness: &Answer, silence: Option<&Silence>) {
        let reason = silence.map_or_default(|silence| format!(": {}", silence.reason));
        let next_step = if member.is_private() {
            format!("run it on {}, which has not lost its connection yet", witness.name)
        } else {
            "check its -advertise-client-urls, or name it in --endpoints".to_owned()
        };
        self.add(
            format!("{} ({}) does not answer{reason}", member.name, member.id),
            format!(
                "It may have just failed: repeat this command in a few seconds. If this lasts, {next_step}."
            ),
        );
    }

    /// No member that answers has a connection to this one.
    fn add_down(&mut self, member: &Listed, answers: &[Answer], silence: Option<&Silence>) {
        let Listed { id, name, .. } = member;
        let errors: Vec<&str> =
            connection_errors(answers, id).chain(silence.map(|it| it.reason.as_str())).collect();
        let error_with = |cause| errors.iter().find(|error| Cause::of(error) == cause);
        if !name.is_empty() && error_with(Cause::NoMember).is_some() {
            self.notices.push(format!(
                "the machine of {name} runs without the data of that member, and waits to join. Its log says for what"
            ));
        } else if !name.is_empty() && self.lacks_quorum {
            self.notices
                .extend(errors.first().map(|error| format!("there is no connection to {name}: {error}")));
        }
        // Without a quorum, none of the advice below would work.
        if self.lacks_quorum {
            return;
        }

        if let Some(error) = error_with(Cause::Secret) {
            return self.add(format!("{name} ({id}) runs, but is cut off: {error}"), COMPARE_SECRETS);
        }
        match (member.is_spare, name.is_empty(), connection_errors(answers, id).next()) {
            (true, true, Some(error)) => self.add(
                format!("a new machine ({id}) was admitted, but is not reachable at {}: {error}", member.peer_urls.join(",")),
                "Restart it with the right -peer-addr, or open its peer port. If it is gone, the cluster drops it (healing.md).",
            ),
            // Machines come and go, and the cluster drops it by itself.
            (true, ..) => {}
            (false, true, _) => self.add(
                format!("the member {id} has never joined"),
                "Start it, or swap it if it still runs etcd. If it is lost, replace it (members.md).",
            ),
            (false, false, _) => {
                let reason = silence.map_or_default(|silence| format!(": {}", silence.reason));
                let is_repairing = answers.iter().any(|answer| answer.repairing);
                let remedy = match self.ready_standbys {
                    standbys if !member.is_learner && (is_repairing || standbys > Some(0)) => {
                        "Wait: unless it returns, a standby gets its vote (healing.md)."
                    }
                    Some(_) if !member.is_learner => {
                        "Start it, or start a new machine with the token, which then gets its vote (healing.md)."
                    }
                    _ => "Start it, or check its network. If it is lost, replace it (members.md).",
                };
                self.add(format!("{name} ({id}) is down or cut off{reason}"), remedy);
            }
        }
    }

    /// Adds what a member says about itself.
    fn judge(&mut self, answer: &Answer) {
        let name = if answer.name.is_empty() { "a member" } else { &answer.name };
        // A member that its cluster does not take back would wait in vain for the end of a suspension.
        let is_relevant = |alarm: &&String| answer.exclusion().is_none() || *alarm != Alarm::Suspended.name();
        for alarm in answer.alarms.iter().filter(is_relevant) {
            let advice = advice::of_alarm(alarm, answer.self_healing);
            self.add(format!("{name} has the alarm {alarm}: {}", advice.meaning), advice.remedy);
        }
        for mistake in &answer.mistakes {
            // It may be the reason why there is no leader.
            let is_shown = |problem: &Problem| problem.text.ends_with(&*mistake.meaning);
            if !self.problems.iter().any(is_shown) {
                self.add(&*mistake.meaning, &*mistake.remedy);
            }
        }
        if let Some(reason) = &answer.detour {
            self.notices.push(format!(
                "{name} was asked through another member, because its client URL fails: {reason}"
            ));
        }
        self.notices.extend(answer.notices.iter().map(|notice| format!("on {name}, {notice}")));
        for (check, problem) in answer.failed_checks() {
            let remedy = match check {
                Check::Writes | Check::Membership if !answer.alarms.is_empty() => continue,
                Check::Leader if self.leader.is_none() => continue,
                Check::CaughtUp | Check::Probation if self.lacks_quorum => continue,
                Check::Leader | Check::CaughtUp => {
                    "Wait if its lag falls. Otherwise check its network (failures.md)."
                }
                Check::Probation => "Wait, and stop no other machine meanwhile (healing.md).",
                Check::Core => "Restart it, unless it recovers or exits within a minute (failures.md).",
                Check::Disk => "Check that disk, and what else writes to it (failures.md).",
                Check::Started if answer.alarms.is_empty() => {
                    "Start the machines that it waits for, if any. If this lasts, read its log. If all disks of its \
                     cluster are lost, give all machines a new token (repair.md)."
                }
                Check::Started | Check::Writes | Check::Membership | Check::Other => READ_LOG,
            };
            self.add(format!("{name}: {problem}"), remedy);
        }
        if !answer.healthy && answer.problems.is_empty() && answer.alarms.is_empty() {
            self.add(format!("{name} is not healthy"), "See its /readyz.");
        }
        if answer.token_lost {
            self.add(
                "the discovery token belongs to another cluster, which new machines will join",
                "Stop that cluster, and give all members a new token (healing.md).",
            );
        }
    }

    /// Adds a problem if one of two running members cannot connect to the other.
    fn judge_link(&mut self, from: &Answer, to: &Answer) {
        let Some(link) = from.link_to(&to.id).filter(|link| link.connected == Some(false)) else { return };
        let cause = link.connection_error.as_deref().map_or(Cause::Other, Cause::of);
        let moved = [from, to].into_iter().find(|answer| answer.has_unlisted_address());
        let remedy = match (cause, moved) {
            _ if cause == Cause::Secret || from.is_refused_by(to) => COMPARE_SECRETS.to_owned(),
            (Cause::OtherAddress, _) => "Correct the peer address of one of them (members.md).".to_owned(),
            _ if from.has_just_started() || to.has_just_started() => {
                "Wait a few seconds, because one of them has just started.".to_owned()
            }
            // That thread also serves the peer port.
            _ if to.fails(Check::Core) => return,
            (_, Some(moved)) => format!(
                "{} runs at {}, which the cluster does not list. If this lasts, check that no second machine runs with \
                 a copy of its data directory (members.md).",
                moved.name,
                moved.peer_urls.join(",")
            ),
            _ if link.down_for.is_some_and(|seconds| seconds < CONNECTED_AFTER_SECONDS) => {
                "Wait a few seconds, because the connection has just ended.".to_owned()
            }
            // Both run at their listed addresses, so something between them drops the packets.
            (Cause::OneWay | Cause::Unreachable, None) => {
                "Open the peer port in both directions (failures.md).".to_owned()
            }
            _ => "If this lasts, read the logs of both.".to_owned(),
        };
        let reason = link.connection_error.as_ref().map_or_default(|error| format!(": {error}"));
        self.add(format!("{} cannot connect to {}{reason}", from.name, to.name), remedy);
    }
}

#[cfg(test)]
#[path = "tests.rs"]
mod tests;
