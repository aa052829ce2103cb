//! A member without a leader asks its cluster to list it. The cluster may have dropped it, or may have replaced all
//! members that it knows. It keeps its id and its data.
//!
//! A leader asks too, but only the machines of its list or token that do not follow it. If they have formed a
//! second cluster, the two would otherwise never meet. If they are empty, they learn where the cluster runs.

use super::knowledge::Knowledge;
use super::protocol::{JoinAnswer, JoinRequest, Verdict};
use super::steps::{Action, Event, OwnState, Question};
use super::token::Token;
use std::time::Duration;

/// A member asks after this many election timeouts without a leader. That is enough for an election.
/// After its start, it waits only one, because the cluster may have dropped it meanwhile.
const LOST_TIMEOUTS: u32 = 3;

/// A leader looks for a second cluster once in this many election timeouts. The alarm lasts for twice as long.
const SEARCH_TIMEOUTS: u32 = 5;

/// The same, if no machine of its list follows it. They may start empty, and wait only briefly for its call.
const CALL_INTERVAL: Duration = Duration::from_millis(500);

pub(super) const FOREIGN: &str = "its data belongs to another cluster with the same token or list. It keeps its data: \
    see SPLIT in deploy/repair.md";

#[derive(Debug, Default)]
pub(super) struct Member {
    /// When it first woke up.
    began_at: Option<Duration>,
    /// When it last began to ask.
    asked_at: Option<Duration>,
    trusts_token: bool,
    /// Whether this round has tried the addresses at the token too.
    has_read_token: bool,
    /// The answer of this round without a decision.
    undecided: Option<Box<JoinAnswer>>,
    /// When it last looked for a second cluster.
    searched_at: Duration,
    /// Whether its process was frozen since then.
    was_frozen: bool,
    /// When its last action began.
    acted_at: Duration,
    /// While it searches: the peer URLs of its followers.
    followers: Option<Vec<String>>,
    /// The members of the second cluster in its last search. Their leader must get the alarm too.
    foreign_urls: Vec<String>,
    /// Whether its cluster has ever given it a decision, which needs a quorum.
    pub(super) has_seen_quorum: bool,
}

impl Member {
    pub(super) fn pause(known: &Knowledge) -> Action {
        Action::Pause(known.timeouts(1) / 2)
    }

    /// The longest time between two calls of a leader to a list that it has left: a round of calls, and the pause.
    pub(super) fn call_period_max(known: &Knowledge) -> Duration {
        known.timeouts(LOST_TIMEOUTS) + CALL_INTERVAL
    }

    pub(super) fn step(&mut self, known: &mut Knowledge, now: Duration, event: Event) -> Action {
        // A leader whose process was frozen must first find out whether it still leads.
        let action_began = std::mem::replace(&mut self.acted_at, now);
        if matches!(event, Event::Woke(_)) && now > action_began + known.timeouts(LOST_TIMEOUTS) {
            (self.searched_at, self.was_frozen) = (now, self.began_at.is_some());
        }
        if let Event::Answered { url, answer, .. } = &event
            && let Verdict::Foreign { member } = answer.verdict
        {
            if self.followers.take().is_none() {
                known.problem = format!("this member has asked {url}, but {FOREIGN}");
            }
            self.foreign_urls = answer.peer_urls();
            return Action::ReportSplit(member);
        }
        if self.followers.is_some() {
            return self.search(known, event);
        }
        match event {
            Event::Woke(Some(own)) => return self.on_wake(known, now, own),
            Event::Woke(None) => return Self::pause(known),
            Event::Answered { answer, .. } if answer.is_decision() => {
                return self.on_answer(known, &answer);
            }
            Event::Answered { answer, .. } => self.undecided = Some(answer),
            Event::Token(Ok(Token::Owned(owner))) => {
                let before = known.urls();
                known.learn_token(&owner);
                let mut question = known.question();
                question.urls.retain(|url| !before.contains(url));
                question.with_peers = false;
                return Action::Ask(Box::new(question));
            }
            Event::Unanswered(_) | Event::Token(_) => {}
        }

        if !std::mem::replace(&mut self.has_read_token, true) {
            return Action::ReadToken { is_needed: false };
        }
        let Some(answer) = self.undecided.take() else { return Self::pause(known) };
        self.on_answer(known, &answer)
    }

    /// Continues the search for a second cluster, which begins with the token.
    fn search(&mut self, known: &Knowledge, event: Event) -> Action {
        let mut urls = known.urls();
        urls.append(&mut self.foreign_urls);
        match event {
            // The token may belong to a cluster with another id.
            Event::Token(Ok(Token::Owned(owner))) => urls.extend(owner.peer_urls()),
            Event::Token(_) => {}
            _ => urls.clear(),
        }
        urls.retain(|url| {
            !self.followers.iter().flatten().chain(&known.request.peer_urls).any(|own| own == url)
        });
        urls.sort_unstable();
        urls.dedup();
        if urls.is_empty() {
            self.followers = None;
            return Action::Pause(CALL_INTERVAL.min(known.timeouts(1) / 2));
        }
        let request = JoinRequest { only_checks: true, leads: true, ..known.request.clone() };
        let limit = Some(known.timeouts(LOST_TIMEOUTS));
        Action::Ask(Box::new(Question { request, urls, with_peers: false, at_once: true, limit }))
    }

    fn on_wake(&mut self, known: &mut Knowledge, now: Duration, own: OwnState) -> Action {
        if !own.is_on_probation {
            known.probation.end();
        }
        known.request.lineage = own.lineage;
        let (lost_after, began_at) = (known.timeouts(LOST_TIMEOUTS), *self.began_at.get_or_insert(now));
        let has_left_list =
            !known.list.is_empty() && !own.followers.iter().flatten().any(|url| known.list.contains(url));
        let interval =
            if has_left_list && !self.was_frozen { CALL_INTERVAL } else { known.timeouts(SEARCH_TIMEOUTS) };
        if own.followers.is_some() && now >= self.searched_at + interval {
            (self.searched_at, self.was_frozen, self.followers) = (now, false, own.followers);
            known.learn_members(own.peer_urls);
            return Action::ReadToken { is_needed: false };
        }

        if own.leader_contact.map_or(now < began_at + known.timeouts(1), |age| age < lost_after) {
            known.problem.clear();
            return Self::pause(known);
        }
        if self.asked_at.is_some_and(|asked_at| now < asked_at + lost_after) {
            return Self::pause(known);
        }

        (self.asked_at, self.trusts_token) = (Some(now), own.trusts_token);
        (self.has_read_token, self.undecided) = (false, None);
        known.learn_members(own.peer_urls);
        known.ask_all()
    }

    fn on_answer(&mut self, known: &mut Knowledge, answer: &JoinAnswer) -> Action {
        self.has_seen_quorum |= answer.is_decision();
        let reason = match &answer.verdict {
            Verdict::Full { .. } => "the cluster is full",
            Verdict::NotCertified => {
                "the cluster has users: it needs a certificate for members, or `quorate healing --newcomers open`"
            }
            Verdict::Refused { reason } => reason,
            Verdict::Admitted { .. }
            | Verdict::Wait { .. }
            | Verdict::Replaced { .. }
            | Verdict::Foreign { .. } => "",
        };
        if !reason.is_empty() {
            known.problem = format!(
                "the cluster no longer lists this member, and does not take it back: {reason}. It keeps its data, and asks again"
            );
        }
        if !self.trusts_token {
            return Self::pause(known);
        }

        known.learn_answer(answer);
        if known.settings.can_forward && known.may_forward(answer) {
            return Action::Forward { members: answer.members.len() };
        }
        // Its clients wait for the end of the probation.
        if known.settings.can_forward && matches!(answer.verdict, Verdict::Full { .. }) {
            self.asked_at = None;
        }
        // Even without a decision: the others may have no quorum without this member, and it may know none of them.
        let is_listed = answer.members.iter().any(|member| member.id == known.request.id);
        match answer.verdict {
            Verdict::Admitted { .. } | Verdict::Wait { .. } if is_listed => {
                Action::Introduce(answer.member_infos())
            }
            Verdict::Refused { .. } if !is_listed => Action::ReportRefusal,
            _ => Self::pause(known),
        }
    }
}
