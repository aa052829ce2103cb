//! A machine without data reads its token, and asks the members that it knows of. It founds a cluster only if
//! neither shows one.
//!
//! A list cannot show that its cluster has formed, and a silent machine may have the data. So with a list, the
//! machine founds only if all others have said that they have no cluster, or if a working member still awaits it.
//! The cluster may also have moved to machines outside the list. Its leader then keeps calling the list.

use super::knowledge::Knowledge;
use super::member::Member;
use super::protocol::{JoinAnswer, Verdict};
use super::steps::{Action, Event, NoAnswer, Question, Refusal};
use super::token::Token;
use crate::replica::LogPosition;
use std::time::Duration;

/// The machine gives up when no member has answered for this time.
const GIVE_UP_AFTER: Duration = Duration::from_secs(30);

const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Before it founds, the machine waits this many election timeouts for an answer. The addresses may belong to
/// other founders, which do not answer yet.
const FOUNDING_TIMEOUTS: u32 = 3;

/// With a list, each silent round doubles that wait up to this number. Otherwise, a busy machine that always
/// answers too late would prevent the bootstrap.
const FOUNDING_TIMEOUTS_MAX: u32 = 12;

/// When all machines of a list are empty, they wait at least this long for the call of a leader. That leader may
/// still wait 3 s for a connection which it has begun while they were off.
const CALL_WAIT_MIN: Duration = Duration::from_secs(4);

const NOT_CERTIFIED: &str = "the cluster has users, so the discovery token alone admits nobody. Give this machine a \
    certificate for members, or run `quorate healing --newcomers open` as root";

const AWAITS_LEADER: &str = "it has data but no leader, so it cannot tell whether this machine has run before. Start \
    the other members. If the cluster has never run, empty the data directory of that machine instead";

const NEVER_LED: &str = "it was restored from a backup, or first started with another list or token. Restore this \
    machine from the same backup, or empty the data directory of that one";

#[derive(Debug)]
pub(super) struct Seeker {
    founder_id: u64,
    /// The machine waits at the service for the other founders.
    pub(super) is_registered: bool,
    /// When a member last answered, or when this machine learned where to ask.
    answered_at: Duration,
    /// The token has said that its cluster runs.
    has_read_of_cluster: bool,
    /// The last round has ended with a decision, so the next one needs no token.
    skips_token: bool,
    /// Why the token has been of no use in this round.
    token_failure: Option<String>,
    awaited: Awaited,
    /// See [`FOUNDING_TIMEOUTS`].
    founding_timeouts: u32,
    /// See [`CALL_WAIT_MIN`].
    has_awaited_call: bool,
}

/// The purpose of the present question.
#[derive(Debug)]
enum Awaited {
    Place,
    /// Whether a cluster runs. If not, the machine takes this action.
    SignOfCluster(Action),
    /// The members offer no other way to join, for these reasons.
    ClientPort(Vec<String>),
    /// The token alone is not enough, but a certificate for clients may give the rights of root.
    CertifiedClientPort,
}

impl Seeker {
    pub(super) fn new(now: Duration, founder_id: u64) -> Self {
        Self {
            founder_id,
            is_registered: false,
            answered_at: now,
            has_read_of_cluster: false,
            skips_token: false,
            token_failure: None,
            awaited: Awaited::Place,
            founding_timeouts: FOUNDING_TIMEOUTS,
            has_awaited_call: false,
        }
    }

    /// A machine that has just forwarded its clients knows the members.
    pub(super) fn begin(&mut self, known: &Knowledge) -> Action {
        if known.only_joins && !known.knows_addresses() {
            return Action::Quit(Refusal::NotOffered("the list has no other machine".to_owned()));
        }
        self.skips_token = known.has_met_cluster;
        self.next_round(known)
    }

    pub(super) fn knows_cluster(&self, known: &Knowledge) -> bool {
        known.has_met_cluster || known.only_joins || known.caller.is_some() || self.has_read_of_cluster
    }

    pub(super) fn step(&mut self, known: &mut Knowledge, now: Duration, event: Event) -> Action {
        self.is_registered = false;
        let awaited = std::mem::replace(&mut self.awaited, Awaited::Place);
        match (event, awaited) {
            (Event::Woke(_), _) => self.next_round(known),
            (Event::Token(token), _) => self.on_token(known, now, token),
            (Event::Answered { url, answer, .. }, Awaited::SignOfCluster(found)) => {
                self.on_sign(known, now, &url, &answer, found)
            }
            (Event::Answered { answer, .. }, _) => self.on_answer(known, now, &answer),
            (Event::Unanswered(failure), Awaited::SignOfCluster(found)) => {
                self.found_if_all_agree(known, &failure, found)
            }
            (Event::Unanswered(_), Awaited::CertifiedClientPort) => {
                Action::Quit(Refusal::Refused(NOT_CERTIFIED.into()))
            }
            (Event::Unanswered(failure), Awaited::ClientPort(reasons)) => {
                self.on_silence(known, now, [reasons, failure.reasons].concat())
            }
            (Event::Unanswered(failure), Awaited::Place)
                if known.only_joins
                    && !(failure.without_healing.is_empty() && failure.refusing.is_empty()) =>
            {
                Action::Quit(Refusal::NotOffered(failure.reasons.join("; ")))
            }
            (Event::Unanswered(NoAnswer { reasons, without_healing: urls, .. }), Awaited::Place) => {
                match known.request.cluster {
                    // That way proves nothing, so the id of the cluster must be known.
                    Some(cluster) if !urls.is_empty() => {
                        self.awaited = Awaited::ClientPort(reasons);
                        Action::JoinThroughClientPort { cluster, urls, needs_certificate: false }
                    }
                    _ => self.on_silence(known, now, reasons),
                }
            }
        }
    }

    fn next_round(&mut self, known: &Knowledge) -> Action {
        self.token_failure = None;
        if std::mem::take(&mut self.skips_token) {
            return known.ask_all();
        }
        if known.list.is_empty() {
            return Action::ReadToken { is_needed: !known.knows_addresses() };
        }
        if known.request.is_on_list && !self.knows_cluster(known) {
            self.found_unless_formed(known, false)
        } else {
            known.ask_all()
        }
    }

    /// A member has answered a machine that would otherwise take the action `found`.
    fn on_sign(
        &mut self,
        known: &mut Knowledge,
        now: Duration,
        url: &str,
        answer: &JoinAnswer,
        found: Action,
    ) -> Action {
        let doubts_member = answer.is_unwell && !known.list.is_empty();
        let problem = match (self.shows_cluster(answer), doubts_member) {
            (false, false) => return found,
            // A member without a leader may have missed that this machine has run.
            (false, true) => AWAITS_LEADER,
            // The machine does not remember this cluster, so that it can found one if the operator empties that member.
            (true, true) if answer.applied == LogPosition::FOUNDING.index => NEVER_LED,
            (true, _) => {
                self.answered_at = now;
                known.learn_answer(answer);
                if !known.problem.is_empty() {
                    known.problem = format!("waiting for a place in the cluster of {}", known.describe(url));
                }
                return known.ask_all();
            }
        };
        known.problem = format!("waiting for {}: {problem}", known.describe(url));
        Action::Pause(RETRY_INTERVAL)
    }

    /// No member has answered. A machine with a list founds only if all others have said that they are empty.
    fn found_if_all_agree(&mut self, known: &mut Knowledge, failure: &NoAnswer, found: Action) -> Action {
        let is_missing =
            |url: &&String| !known.request.peer_urls.contains(url) && !failure.empty.contains(url);
        let mut has_silent = false;
        let describe = |url: &String| {
            let prefix = format!("{url}: ");
            let reason = failure.reasons.iter().filter_map(|reason| reason.strip_prefix(&prefix)).min();
            has_silent |= reason.is_none();
            format!("{} ({})", known.describe(url), reason.unwrap_or("it does not answer"))
        };
        let missing: Vec<String> = known.list.iter().filter(is_missing).map(describe).collect();
        if missing.is_empty() {
            return self.found_unless_called(known, found);
        }
        if has_silent {
            self.founding_timeouts = FOUNDING_TIMEOUTS_MAX.min(2 * self.founding_timeouts);
        }
        known.problem = format!(
            "a new cluster needs all machines of the list: waiting for {}. Start all of them, with the same list, \
             token and secret",
            missing.join(" and ")
        );
        Action::Pause(RETRY_INTERVAL)
    }

    fn found_unless_called(&mut self, known: &Knowledge, found: Action) -> Action {
        if known.caller.is_some() {
            return known.ask_all();
        }
        let has_waited = std::mem::replace(&mut self.has_awaited_call, true);
        // The call itself needs a few round trips.
        let wait = Member::call_period_max(known) + known.timeouts(1) / 2;
        if has_waited || known.list.is_empty() { found } else { Action::Pause(wait.max(CALL_WAIT_MIN)) }
    }

    fn on_token(&mut self, known: &mut Knowledge, now: Duration, token: Result<Token, String>) -> Action {
        let owner = match token {
            Ok(Token::Owned(owner)) => owner,
            Ok(Token::Open) if !self.knows_cluster(known) => return self.found_unless_formed(known, true),
            Ok(Token::Open) => return known.ask_all(),
            Ok(Token::Missing(reason)) | Err(reason) => {
                self.token_failure = Some(reason);
                return known.ask_all();
            }
        };
        if known.request.cluster.is_none() {
            self.answered_at = now;
        }
        known.learn_token(&owner);
        self.has_read_of_cluster |= owner.present_urls.is_some();

        // A founder that finds its registration was interrupted in its first start, or has lost its data since.
        let stored_id = known.stored_id.filter(|id| owner.founders.contains_key(id));
        self.founder_id = stored_id.unwrap_or(self.founder_id);
        let own = owner.founders.get(&self.founder_id);
        let is_founder = own.is_some_and(|(name, _)| stored_id.is_some() || *name == known.request.name);
        if is_founder && !self.knows_cluster(known) {
            return self.found_unless_formed(known, false);
        }
        if !is_founder && !known.request.may_be_standby {
            // It gets the error of a founder that comes too late.
            return Action::Found { may_join_instead: false };
        }
        known.ask_all()
    }

    fn found_unless_formed(&mut self, known: &Knowledge, may_join_instead: bool) -> Action {
        let found = Action::Found { may_join_instead };
        if !known.knows_addresses() {
            return self.found_unless_called(known, found);
        }
        self.awaited = Awaited::SignOfCluster(found);
        let limit = Some(known.timeouts(self.founding_timeouts));
        let mut question = Question { at_once: true, limit, ..known.question() };
        // A place needs a leader, so that answer could come too late, and an open token would become a second
        // cluster. A founder of the token asks for its place, because only that answer says whether it has run.
        question.request.only_checks = may_join_instead || !known.list.is_empty();
        Action::Ask(Box::new(question))
    }

    /// Whether the answer comes from a cluster that has formed without this machine.
    fn shows_cluster(&self, answer: &JoinAnswer) -> bool {
        match answer.verdict {
            Verdict::Admitted { id } => id != self.founder_id,
            Verdict::Wait { .. } => {
                answer.heals
                    || answer.members.iter().all(|member| member.id != self.founder_id || member.has_run)
            }
            _ => true,
        }
    }

    /// Whether this machine has the key of an initial member that has never run. The token must still list that member,
    /// because the answer may come from a voter that has missed a recovery.
    fn has_unused_place(&self, known: &Knowledge, answer: &JoinAnswer) -> bool {
        let own = answer.members.iter().find(|member| member.id == self.founder_id);
        known.stored_id == Some(self.founder_id)
            && own.is_some_and(|own| !own.has_run && own.peer_urls.iter().any(|url| known.is_at_token(url)))
    }

    fn on_answer(&mut self, known: &mut Knowledge, now: Duration, answer: &JoinAnswer) -> Action {
        self.answered_at = now;
        known.learn_answer(answer);
        if known.settings.can_forward && known.may_forward(answer) {
            return Action::Forward { members: answer.members.len() };
        }
        match &answer.verdict {
            Verdict::Admitted { id } => {
                return Action::Join { cluster: answer.cluster, id: *id, members: answer.member_infos() };
            }
            Verdict::Wait { reason } if known.only_joins && !answer.heals => {
                return Action::Quit(Refusal::NotOffered(reason.clone()));
            }
            // The cluster may have no quorum without this machine.
            Verdict::Wait { .. } if self.has_unused_place(known, answer) => {
                return Action::Found { may_join_instead: false };
            }
            Verdict::Wait { reason } => known.problem = format!("waiting for the running cluster: {reason}"),
            Verdict::Full { .. } if known.settings.can_forward => self.skips_token = true,
            Verdict::Full { .. } => return Action::Quit(Refusal::Full(answer.members.len())),
            Verdict::Replaced { id } => return Action::Quit(Refusal::Replaced(*id)),
            Verdict::Refused { reason } => return Action::Quit(Refusal::Refused(reason.clone())),
            Verdict::Foreign { .. } => unreachable!("the machine takes it for no answer"),
            Verdict::NotCertified => {
                self.awaited = Awaited::CertifiedClientPort;
                let (cluster, urls) = (answer.cluster, known.urls());
                return Action::JoinThroughClientPort { cluster, urls, needs_certificate: true };
            }
        }
        Action::Pause(RETRY_INTERVAL)
    }

    fn on_silence(&mut self, known: &mut Knowledge, now: Duration, mut reasons: Vec<String>) -> Action {
        known.learn_caller();
        reasons.sort_unstable();
        reasons.extend(self.token_failure.take());
        if reasons.is_empty() {
            let source = if known.list.is_empty() { "the discovery token" } else { "the list" };
            reasons.push(format!("{source} leads to no other member"));
        }
        let reasons = reasons.join("; ");
        if now >= self.answered_at + GIVE_UP_AFTER && known.caller.is_none() {
            return Action::Quit(Refusal::NoAnswer(reasons));
        }
        known.problem = format!("waiting for an answer of the running cluster: {reasons}");
        Action::Pause(RETRY_INTERVAL)
    }
}
