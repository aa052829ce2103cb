//! Judges a cluster by the answers of its members. This module does no I/O.

use crate::frontend::advice;
pub(super) use crate::frontend::status_document::ListedMember as Listed;
use crate::frontend::status_document::MemberStatus;
use crate::history::{HistoryId, Relation};
use crate::net::http::TOO_MANY_CONNECTIONS;
use crate::net::url::HttpUrl;
use crate::server::{NO_MEMBER_YET, OTHER_ADDRESS};
use crate::text::printable;
use crate::tls::is_about_secret;
use crate::tools::table;
use bytesize::ByteSize;
use serde::Serialize;
use std::fmt::Write as _;

const READ_LOG: &str = "If this lasts, read its log.";

const COMPARE_SECRETS: &str =
    "Compare the column SECRET on both machines. Correct the file, and restart its daemon (tls.md).";

/// Members connect to each other within this time after a start.
const CONNECTED_AFTER_SECONDS: u64 = 5;

/// The status of a member, and how it was received.
#[derive(Default)]
pub(super) struct Answer {
    pub(super) status: MemberStatus,
    /// What the head of the response has shown.
    pub(super) history_id: Option<HistoryId>,
    /// Why another member had to ask this one, although it advertises a URL for other machines.
    pub(super) detour: Option<String>,
}

impl std::ops::Deref for Answer {
    type Target = MemberStatus;

    fn deref(&self) -> &MemberStatus {
        &self.status
    }
}

/// Why a request has no answer.
pub(super) struct Silence {
    /// The ID of the member. It is empty for an endpoint that the user has given.
    pub(super) member: String,
    /// Begins with the URL.
    pub(super) reason: String,
    /// The member runs, but has refused the user or the lack of one.
    pub(super) needs_login: bool,
}

impl Silence {
    pub(super) fn new(reason: String) -> Self {
        Self { member: String::new(), reason, needs_login: false }
    }
}

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Report {
    pub(super) healthy: bool,
    leader: Option<String>,
    /// How many more voters can fail at the same time.
    failures_survived: Option<u32>,
    /// `None` while self-healing is off.
    ready_standbys: Option<u32>,
    members: Vec<Row>,
    problems: Vec<Problem>,
    /// What an operator should know, although nothing is wrong.
    notices: Vec<String>,
    /// Without a quorum, the name of the member with the newest log.
    survivor: Option<String>,
    #[serde(skip)]
    lacks_quorum: bool,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Row {
    id: String,
    name: String,
    role: &'static str,
    has_vote: bool,
    version: Option<String>,
    /// Committed entries that it has not applied.
    lag: Option<u64>,
    /// From the leader, in seconds.
    round_trip: Option<f64>,
    used_bytes: Option<u64>,
    quota_bytes: Option<u64>,
    free_disk_bytes: Option<u64>,
    /// The fingerprints of its cluster secret, or `none`.
    secret: Option<String>,
    alarms: Vec<String>,
}

#[derive(PartialEq, Serialize)]
struct Problem {
    text: String,
    remedy: String,
}

impl Row {
    /// The role in the words of the manual. The JSON keeps those of etcd.
    fn role_in_words(&self) -> &'static str {
        match (self.role, self.has_vote) {
            ("down", true) => "down (voter)",
            ("down", false) => "down (standby)",
            ("learner", _) => "standby",
            (role, _) => role,
        }
    }
}

impl Listed {
    /// Whether it serves only its own machine or program, so that another member must ask it.
    ///
    /// If its peer URL is on loopback too, the whole cluster runs on the machine of this command.
    pub(super) fn is_private(&self) -> bool {
        self.client_urls.is_empty()
            || self.has_only_local_urls() && !self.peer_urls.iter().all(|url| is_loopback(url))
    }

    /// Whether its client URLs may lead to another member, or to another cluster, on the machine of this command.
    pub(super) fn has_only_local_urls(&self) -> bool {
        self.client_urls.iter().all(|url| is_loopback(url))
    }
}

fn is_loopback(url: &str) -> bool {
    url.starts_with("unix") || url.parse::<HttpUrl>().is_ok_and(|url| url.is_loopback())
}

/// Why the members that answer cannot connect to another one.
fn connection_errors<'a>(answers: &'a [Answer], id: &'a str) -> impl Iterator<Item = &'a str> {
    answers.iter().filter_map(move |answer| answer.link_to(id)?.connection_error.as_deref())
}

impl Answer {
    /// Two clusters with the same settings have the same ID.
    fn is_foreign_to(&self, other: &Self) -> bool {
        let have_clusters = !self.members.is_empty() && !other.members.is_empty();
        (have_clusters && self.cluster_id != other.cluster_id)
            || Relation::between(self.history_id, other.history_id) == Relation::Other
    }

    /// Whether its connections may still be opening.
    fn has_just_started(&self) -> bool {
        self.uptime.is_some_and(|seconds| seconds < CONNECTED_AFTER_SECONDS)
    }

    /// Whether it does not belong to a cluster yet, or still loads its data. Its problem then says what it waits for.
    fn is_starting(&self) -> bool {
        self.problems.iter().any(|(check, _)| check == "started")
    }

    /// The leader, if this member is that one or has just heard from it. A standby remembers a dead leader.
    fn working_leader(&self) -> Option<&String> {
        self.leader
            .as_ref()
            .filter(|leader| **leader == self.id || self.healthy || self.failures_survived.is_some())
    }

    /// Whether the secret that this member uses is none of those that another one accepts.
    fn is_refused_by(&self, other: &Self) -> bool {
        let (Some(own), Some(accepted)) = (&self.secret, &other.secret) else { return false };
        accepted.split(',').all(|accepted| own.split(',').next() != Some(accepted))
    }

    fn link_to(&self, id: &str) -> Option<&Listed> {
        self.members.iter().find(|member| member.id == id)
    }
}

impl Report {
    pub(super) fn new(listed: &[Listed], answers: &[Answer], silences: &[Silence]) -> Self {
        let newest = answers.iter().max_by_key(|answer| (answer.working_leader().is_some(), answer.term));
        let leader = newest.and_then(Answer::working_leader).cloned();
        // The other members repeat what the leader has told them.
        let informed = answers
            .iter()
            .max_by_key(|answer| (answer.failures_survived.is_some(), leader.as_ref() == Some(&answer.id)));
        let (failures_survived, ready_standbys) =
            informed.map_or((None, None), |answer| (answer.failures_survived, answer.ready_standbys));
        let mut report = Self { healthy: true, leader, failures_survived, ready_standbys, ..Self::default() };
        if answers.is_empty() {
            let reasons: Vec<_> = silences.iter().map(|silence| silence.reason.as_str()).collect();
            let remedy = if reasons.iter().any(|reason| reason.contains(advice::USERS_UNKNOWN)) {
                "It has not got the keys yet, so ask another machine. After a recovery, see \"If the recovered member \
                 is lost\" (repair.md)."
            } else if reasons.iter().any(|reason| reason.contains(TOO_MANY_CONNECTIONS)) {
                "Find the program that keeps them open, or raise the member's limits (limits.md)."
            } else {
                "Check --endpoints, the certificates and the password, and whether the members run."
            };
            report.add(format!("no member answers: {}", reasons.join("; ")), remedy);
        } else if answers.iter().any(|one| answers.iter().any(|other| one.is_foreign_to(other))) {
            report.add(
                "the endpoints belong to several clusters".to_owned(),
                "Correct --endpoints, or -advertise-client-urls.",
            );
        } else if report.leader.is_none() && !answers.iter().all(Answer::is_starting) {
            report.add_missing_leader(answers);
        }
        for member in listed {
            report.add_member(member, answers, silences);
        }
        for answer in answers {
            report.judge(answer, answers);
        }
        report.members.sort_by(|one, other| one.name.cmp(&other.name));
        report
    }

    fn add(&mut self, text: String, remedy: &str) {
        self.healthy = false;
        let problem = Problem { text, remedy: remedy.to_owned() };
        if !self.problems.contains(&problem) {
            self.problems.push(problem);
        }
    }

    /// Without a quorum, this is the only advice about missing members, because no other one would work.
    fn add_missing_leader(&mut self, answers: &[Answer]) {
        const NO_LEADER: &str = "there is no leader, so all writes fail";
        // The missing members run, and may have a leader. A recovery would split the cluster.
        let mut errors =
            answers.iter().flat_map(|answer| &answer.members).flat_map(|link| &link.connection_error);
        if let Some(error) = errors.find(|error| is_about_secret(error)) {
            self.lacks_quorum = true;
            return self.add(format!("{NO_LEADER}: {error}"), COMPARE_SECRETS);
        }
        let waiting =
            answers.iter().filter(|answer| !answer.awaited_voters.is_empty() || answer.survivor.is_some());
        let informed = waiting.max_by_key(|answer| (answer.survivor.is_some(), answer.term, answer.applied));
        let Some(MemberStatus { awaited_voters, survivor, .. }) = informed.map(|answer| &answer.status)
        else {
            return self.add(
                NO_LEADER.to_owned(),
                "Start or reconnect a majority of the members. If they are lost, repeat this command in a few seconds.",
            );
        };
        let text = match &awaited_voters[..] {
            [] => NO_LEADER.to_owned(),
            voters => format!("{NO_LEADER}: there is no quorum without these voters: {}", voters.join(", ")),
        };
        let if_lost = survivor.as_ref().map_or_else(
            || "repeat this command in a few seconds".to_owned(),
            |name| format!("run `quorate recover` on {name}, which has the newest log"),
        );
        let has_never_formed = survivor.is_none() && answers.iter().all(|answer| answer.committed == 1);
        let remedy = if has_never_formed {
            "No member that answers has ever had a leader. Start the other initial members. If they are lost for good, \
             empty all data directories, and begin again with a new token or list (discovery.md)."
                .to_owned()
        } else {
            format!(
                "Start the voters with their data directories. If they are lost for good, {if_lost} (repair.md)."
            )
        };
        self.add(text, &remedy);
        (self.lacks_quorum, self.survivor) = (true, survivor.clone());
    }

    fn add_member(&mut self, member: &Listed, answers: &[Answer], silences: &[Silence]) {
        let Listed { id, name, .. } = member;
        let answer = answers.iter().find(|answer| answer.id == *id);
        let is_connected =
            answers.iter().any(|other| other.link_to(id).is_some_and(|link| link.connected == Some(true)));
        let silence = silences.iter().find(|silence| silence.member == *id);
        let reason = silence.map_or_default(|silence| format!(": {}", silence.reason));
        let is_replaced = self.ready_standbys.is_some_and(|count| count > 0)
            || answers.iter().any(|answer| answer.repairing);
        let errors: Vec<&str> =
            connection_errors(answers, id).chain(silence.map(|it| it.reason.as_str())).collect();
        let is_missing = answer.is_none() && !is_connected;
        if is_missing && !name.is_empty() {
            self.note_cause(name, &errors);
        }
        let other_secret = errors.iter().find(|error| is_about_secret(error));
        match (answer, is_connected) {
            (None, false) if self.lacks_quorum => {}
            (None, false) if other_secret.is_some() => {
                self.add(format!("{name} ({id}) runs, but is cut off: {}", other_secret.unwrap_or(&"")), COMPARE_SECRETS);
            }
            (None, false) if member.is_spare && name.is_empty() && connection_errors(answers, id).next().is_some() => {
                self.add(
                    format!("a new machine ({id}) was admitted, but is not reachable at {}: {}", member.peer_urls.join(","), errors[0]),
                    "Restart it with the right -peer-addr, or open its peer port. If it is gone, the cluster drops it (healing.md).",
                );
            }
            // Machines come and go, and the cluster drops it by itself.
            (None, false) if member.is_spare => {}
            (None, false) if name.is_empty() => self.add(
                format!("the member {id} has never joined"),
                "Start it, or swap it if it still runs etcd. If it is lost, replace it (members.md).",
            ),
            (None, false) if !member.is_learner && is_replaced => self.add(
                format!("{name} ({id}) is down or cut off{reason}"),
                "Wait: unless it returns, a standby gets its vote (healing.md).",
            ),
            (None, false) if !member.is_learner && self.ready_standbys.is_some() => self.add(
                format!("{name} ({id}) is down or cut off{reason}"),
                "Start it, or start a new machine with the token, which then gets its vote (healing.md).",
            ),
            (None, false) => self.add(
                format!("{name} ({id}) is down or cut off{reason}"),
                "Start it, or check its network. If it is lost, replace it (members.md).",
            ),
            (None, true) => self.add(
                format!("{name} is connected to the others, but does not answer this command{reason}"),
                if member.is_private() {
                    "Unless it has just frozen, open the peer port in both directions (failures.md)."
                } else {
                    "Unless it has just frozen, check its -advertise-client-urls and firewall, or name it in --endpoints."
                },
            ),
            _ => {}
        }
        let role = match answer {
            None if !is_connected => "down",
            _ if self.leader.as_ref() == Some(id) => "leader",
            _ if member.is_learner => "learner",
            _ => "follower",
        };
        let leader = answers.iter().find(|answer| self.leader.as_ref() == Some(&answer.id));
        self.members.push(Row {
            id: id.clone(),
            name: name.clone(),
            role,
            has_vote: !member.is_learner,
            version: answer.map(|answer| answer.version.clone()),
            lag: answer.zip(leader).map(|(answer, leader)| leader.committed.saturating_sub(answer.applied)),
            round_trip: leader.and_then(|leader| leader.link_to(id)?.round_trip),
            used_bytes: answer.and_then(|answer| answer.used_bytes),
            quota_bytes: answer.and_then(|answer| answer.quota_bytes),
            free_disk_bytes: answer.and_then(|answer| answer.free_disk_bytes),
            secret: answer.and_then(|answer| answer.secret.clone()),
            alarms: answer.map_or_default(|answer| answer.alarms.clone()),
        });
    }

    /// Says why a member is missing, where no problem does.
    fn note_cause(&mut self, name: &str, errors: &[&str]) {
        if errors.iter().any(|error| error.contains(NO_MEMBER_YET)) {
            self.notices.push(format!(
                "the machine of {name} runs without the data of that member, and waits to join. Its log says for what"
            ));
        } else if let Some(error) = errors.first().filter(|_| self.lacks_quorum) {
            self.notices.push(format!("there is no connection to {name}: {error}"));
        }
    }

    fn judge(&mut self, answer: &Answer, answers: &[Answer]) {
        let name = if answer.name.is_empty() { "a member" } else { &answer.name };
        for alarm in &answer.alarms {
            let advice = advice::of_alarm(alarm, answer.self_healing);
            self.add(format!("{name} has the alarm {alarm}: {}", advice.meaning), &advice.remedy);
        }
        for mistake in &answer.mistakes {
            self.add(mistake.meaning.to_string(), &mistake.remedy);
        }
        if let Some(reason) = &answer.detour {
            self.notices.push(format!(
                "{name} was asked through another member, because its client URL fails: {reason}"
            ));
        }
        self.notices.extend(answer.notices.iter().map(|notice| format!("on {name}, {notice}")));
        for (check, problem) in &answer.problems {
            let remedy = match check.as_str() {
                "writes" | "membership" if !answer.alarms.is_empty() => continue,
                "leader" if self.leader.is_none() => continue,
                "caught-up" | "probation" if self.lacks_quorum => continue,
                "leader" | "caught-up" => "Wait if its lag falls. Otherwise check its network (failures.md).",
                "probation" => "Wait, and stop no other machine meanwhile (healing.md).",
                "core" => "Restart it, unless it recovers or exits within a minute (failures.md).",
                "disk" => "Check that disk, and what else writes to it (failures.md).",
                _ => READ_LOG,
            };
            self.add(format!("{name}: {problem}"), remedy);
        }
        if !answer.healthy && answer.problems.is_empty() && answer.alarms.is_empty() {
            self.add(format!("{name} is not healthy"), "See its /readyz.");
        }
        if answer.token_lost {
            self.add(
                "the discovery token belongs to another cluster, which new machines will join".to_owned(),
                "Stop that cluster, and give all members a new token (healing.md).",
            );
        }
        for other in answers {
            if let Some(link) = answer.link_to(&other.id).filter(|link| link.connected == Some(false)) {
                let reason = link.connection_error.as_ref().map_or_default(|error| format!(": {error}"));
                let remedy = if is_about_secret(&reason) || answer.is_refused_by(other) {
                    COMPARE_SECRETS
                } else if reason.contains(OTHER_ADDRESS) {
                    "Correct the peer address of one of them (members.md)."
                } else if answer.has_just_started() || other.has_just_started() {
                    "Wait a few seconds, because one of them has just started."
                } else if other.problems.contains_key("core") {
                    continue; // that thread also serves the peer port
                } else {
                    "Open the peer port in both directions (failures.md)."
                };
                self.add(format!("{name} cannot connect to {}{reason}", other.name), remedy);
            }
        }
    }

    pub(super) fn text(&self) -> String {
        let size = |bytes: Option<u64>| bytes.map(|bytes| ByteSize(bytes).to_string());
        let mut table = vec![
            ["NAME", "ID", "ROLE", "VERSION", "LAG", "ROUND TRIP", "KEYS", "QUOTA", "FREE DISK", "SECRET"]
                .map(str::to_owned),
        ];
        for row in &self.members {
            let cells = [
                Some(row.name.clone()),
                Some(row.id.clone()),
                Some(row.role_in_words().to_owned()),
                row.version.clone(),
                row.lag.map(|lag| lag.to_string()),
                row.round_trip.map(|seconds| format!("{:.1} ms", seconds * 1e3)),
                size(row.used_bytes),
                size(row.quota_bytes),
                size(row.free_disk_bytes),
                row.secret.clone(),
            ];
            table.push(cells.map(|cell| printable(cell.as_deref().unwrap_or("-")).into_owned()));
        }
        let mut text = if self.members.is_empty() { String::new() } else { table::plain(&table, 80) };
        if let Some(failures) = self.failures_survived {
            let voters = if failures == 1 { "voter" } else { "voters" };
            let standbys =
                self.ready_standbys.map(|count| format!(" Standbys that can take a vote: {count}."));
            _ = writeln!(
                text,
                "The quorum survives the failure of {failures} more {voters}.{}",
                standbys.unwrap_or_default()
            );
        }
        for problem in &self.problems {
            _ = writeln!(text, "Problem: {}\n  {}", printable(&problem.text), printable(&problem.remedy));
        }
        for notice in &self.notices {
            _ = writeln!(text, "Note: {}.", printable(notice));
        }
        if self.healthy { text + "The cluster is healthy.\n" } else { text }
    }
}

#[cfg(test)]
#[path = "tests.rs"]
mod tests;
