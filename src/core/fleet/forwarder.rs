//! A machine without a place passes its clients to one member, and checks that member once per election timeout.
//! The answers also say when the cluster has a place.

use super::knowledge::Knowledge;
use super::protocol::{JoinAnswer, JoinRequest, Verdict};
use super::route::{ClientPath, Route};
use super::steps::{Action, Event, NoAnswer, Question};
use super::token::Token;
use std::collections::BTreeMap;
use std::time::Duration;

/// A member that does not answer within this many election timeouts is silent.
const SILENT_TIMEOUTS: u32 = 2;

/// The forwarder looks for a better member after its own has been unwell for this many election timeouts. An
/// election makes all members unwell, and is no reason to close connections.
const UNWELL_TIMEOUTS: u32 = 3;

const NO_MEMBER: &str = "no member answers, so this machine cannot forward its clients";
const NO_CLIENT_URL: &str = "the member that answers has no client URL to which this machine can forward its clients. \
    Check -advertise-client-urls of the members";

#[derive(Clone, Debug, Default)]
pub(super) struct Forwarder {
    /// The machine has got its place, and only keeps the route for its clients.
    pub(super) has_place: bool,
    /// See [`Route::number`].
    route_number: u64,
    /// `None` while no member answers.
    target: Option<Target>,
    /// The peer URLs of the members to which this machine has a usable path.
    candidates: Vec<String>,
    /// Since when the member has been unwell, or since the last search for a better one.
    unwell_since: Option<Duration>,
    /// When the machine may ask for a place again.
    next_request: Duration,
    asked_at: Duration,
    purpose: Purpose,
}

/// The member of the route.
#[derive(Clone, Debug)]
struct Target {
    peer_url: String,
    state: State,
    /// Where the open connections lead. It stays while the route is closed.
    path: ClientPath,
    /// See [`Route::proved_at`].
    proved_at: Duration,
}

/// The state of a route whose member answers, from the worst to the best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum State {
    /// The member takes no new connections. The open ones may still work.
    Closed,
    /// It takes connections, but would not pass a health check.
    Unwell,
    Well,
}

impl State {
    fn of(answer: &JoinAnswer, path: &ClientPath) -> Self {
        match path {
            ClientPath::Unusable => Self::Closed,
            _ if answer.is_unwell => Self::Unwell,
            _ => Self::Well,
        }
    }
}

/// The purpose of the present question.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Purpose {
    /// Check the member of the route.
    #[default]
    Check,
    /// Ask it for a place.
    Place,
    /// Find a member that is well.
    Improve,
    /// Find a member among the candidates.
    Replace,
    /// Find a member at any address.
    Search,
}

impl Forwarder {
    pub(super) fn route(&self) -> Route {
        let Some(target) = &self.target else {
            return Route { number: self.route_number, ..Route::default() };
        };
        Route {
            number: self.route_number,
            path: if target.state == State::Closed { ClientPath::Unusable } else { target.path.clone() },
            proved_at: target.proved_at,
            is_well: target.state == State::Well,
        }
    }

    pub(super) fn step(&mut self, known: &mut Knowledge, now: Duration, event: Event) -> Action {
        match (event, self.purpose) {
            (Event::Woke(_), _) if self.target.is_some() => self.ask(known, now, Purpose::Check),
            (Event::Woke(_), _) | (Event::Unanswered(_), Purpose::Replace) => {
                self.ask(known, now, Purpose::Search)
            }
            (Event::Answered { url, answer, paths }, _) => {
                // The route comes first: if the last member died while it gave the place, the clients have none.
                let action = self.on_answer(known, now, url, &answer, &paths);
                let is_admitted = matches!(answer.verdict, Verdict::Admitted { .. });
                if is_admitted && !self.has_place { Action::Restart } else { action }
            }

            // A place needs writes, which may be slow. The next check shows whether the machine has got it.
            (Event::Unanswered(_), Purpose::Place) => self.ask(known, now, Purpose::Check),
            (Event::Unanswered(_), Purpose::Improve) => Action::Pause(known.timeouts(1)),
            (Event::Unanswered(_), Purpose::Check) => {
                if let Some(silent) = self.target.take() {
                    self.candidates.retain(|url| *url != silent.peer_url);
                    self.route_number += 1;
                }
                self.ask(known, now, Purpose::Replace)
            }
            (Event::Unanswered(NoAnswer { mut reasons, .. }), Purpose::Search) => {
                // The members are asked in a random order, and only a new text is logged.
                reasons.sort_unstable();
                reasons.insert(0, NO_MEMBER.to_owned());
                known.problem = reasons.join("; ");
                Action::ReadToken { is_needed: false }
            }
            (Event::Token(token), _) => {
                if let Ok(Token::Owned(owner)) = token {
                    known.learn_token(&owner);
                }
                Action::Pause(known.timeouts(1))
            }
        }
    }

    fn ask(&mut self, known: &Knowledge, now: Duration, purpose: Purpose) -> Action {
        (self.asked_at, self.purpose) = (now, purpose);
        let all = known.question();
        let request = JoinRequest { only_checks: purpose != Purpose::Place, ..all.request.clone() };
        let limit = Some(known.timeouts(SILENT_TIMEOUTS));
        let member = self.target.as_ref().map(|target| &target.peer_url);
        let others = |urls: &[String]| -> Vec<String> {
            urls.iter().filter(|url| member != Some(url)).cloned().collect()
        };
        let urls = match purpose {
            Purpose::Search => return Action::Ask(Box::new(Question { request, ..all })),
            Purpose::Check | Purpose::Place => Vec::from_iter(member.cloned()),
            // The member may be cut off, and may list only members that are gone.
            Purpose::Improve if others(&self.candidates).is_empty() => others(&all.urls),
            Purpose::Improve | Purpose::Replace => others(&self.candidates),
        };
        Action::Ask(Box::new(Question { request, urls, with_peers: false, at_once: false, limit }))
    }

    fn on_answer(
        &mut self,
        known: &mut Knowledge,
        now: Duration,
        url: String,
        answer: &JoinAnswer,
        paths: &BTreeMap<u64, ClientPath>,
    ) -> Action {
        known.learn_answer(answer);
        let usable = answer.members.iter().filter_map(|member| {
            paths.get(&member.id).filter(|path| path.is_usable()).map(|path| (&member.peer_urls, path))
        });
        let own = usable.clone().find(|(peer_urls, _)| peer_urls.contains(&url));
        let path = own.map_or(ClientPath::Unusable, |(_, path)| path.clone());
        let state = State::of(answer, &path);

        // A move closes the open connections, so it needs a better member.
        if let Some(target) = self.target.as_ref().filter(|_| self.purpose == Purpose::Improve)
            && state <= target.state
        {
            return match target.state {
                State::Closed => Action::Pause(known.timeouts(1)),
                State::Unwell | State::Well => self.ask(known, now, Purpose::Check),
            };
        }

        if !answer.is_unwell || self.candidates.is_empty() {
            self.candidates = usable.flat_map(|(peer_urls, _)| peer_urls.clone()).collect();
        }
        known.problem = if self.candidates.is_empty() { NO_CLIENT_URL.to_owned() } else { String::new() };
        let is_new = self.target.as_ref().is_none_or(|target| target.peer_url != url);
        self.follow(url, state, path);

        if self.take_offer(now, answer) {
            self.ask(known, now, Purpose::Place)
        } else if self.begins_improvement(known, now, state, is_new) {
            self.ask(known, now, Purpose::Improve)
        } else {
            Action::Pause(known.timeouts(1))
        }
    }

    /// Routes the clients to the member that has answered the present question.
    fn follow(&mut self, peer_url: String, state: State, path: ClientPath) {
        let is_open = state != State::Closed;
        let proved_at = if is_open { self.asked_at } else { Duration::ZERO };
        match self.target.as_mut().filter(|target| target.peer_url == peer_url) {
            // The number of the route stays, because the open connections may still work.
            Some(target) if !is_open => target.state = state,
            Some(target) if target.path == path => (target.state, target.proved_at) = (state, proved_at),
            _ => {
                self.target = Some(Target { peer_url, state, path, proved_at });
                self.route_number += 1;
            }
        }
    }

    /// Whether the machine asks for a place now.
    fn take_offer(&mut self, now: Duration, answer: &JoinAnswer) -> bool {
        let Verdict::Full { sync_interval_ms } = answer.verdict else { return false };
        let is_due = answer.offers_place && !self.has_place && now >= self.next_request;
        if is_due {
            self.next_request = now.saturating_add(Duration::from_millis(sync_interval_ms));
        }
        is_due
    }

    /// Whether the machine looks for a better member now. `is_new` says that it has just chosen its present one.
    fn begins_improvement(&mut self, known: &Knowledge, now: Duration, state: State, is_new: bool) -> bool {
        if state == State::Well {
            self.unwell_since = None;
            return false;
        }
        let is_overdue = now >= *self.unwell_since.get_or_insert(now) + known.timeouts(UNWELL_TIMEOUTS);
        // New connections cannot depend on a new member or on a closed route, so the forwarder leaves it at once.
        let is_unused = (is_new || state == State::Closed) && !self.candidates.is_empty();
        let is_due = (is_overdue || is_unused) && self.purpose != Purpose::Improve;
        if is_due {
            self.unwell_since = Some(now);
        }
        is_due
    }
}
