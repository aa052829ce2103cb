//! A machine without a place passes its clients to one member, and checks that member once per election timeout.
//! The answers also say when the cluster has a place.

use super::knowledge::Knowledge;
use super::protocol::{JoinAnswer, JoinRequest, Verdict};
use super::steps::{Action, Event, Question, Route};
use super::token::Token;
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
    route: Route,
    /// The peer URL of the member of the route.
    member: Option<String>,
    /// The client URLs to which the connections of the route lead. The route itself has none while they are unusable.
    used_urls: Vec<String>,
    /// The peer URLs of the members that have client URLs.
    candidates: Vec<String>,
    /// Since when the member has been unwell, or since the last search for a better one.
    unwell_since: Option<Duration>,
    /// When the machine may ask for a place again.
    next_request: Duration,
    asked_at: Duration,
    purpose: Purpose,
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
    pub(super) fn route(&self) -> &Route {
        &self.route
    }

    pub(super) fn step(&mut self, known: &mut Knowledge, now: Duration, event: Event) -> Action {
        match (event, self.purpose) {
            (Event::Woke(_), _) if self.member.is_some() => self.ask(known, now, Purpose::Check),
            (Event::Woke(_), _) | (Event::Unanswered(_), Purpose::Replace) => {
                self.ask(known, now, Purpose::Search)
            }
            (Event::Answered { url, answer }, _) => {
                // The route comes first: if the last member died while it gave the place, the clients have none.
                let action = self.on_answer(known, now, url, &answer);
                let is_admitted = matches!(answer.verdict, Verdict::Admitted { .. });
                if is_admitted && !self.has_place { Action::Restart } else { action }
            }

            // A place needs writes, which may be slow. The next check shows whether the machine has got it.
            (Event::Unanswered(_), Purpose::Place) => self.ask(known, now, Purpose::Check),
            (Event::Unanswered(_), Purpose::Improve) => Action::Pause(known.timeouts(1)),
            (Event::Unanswered(_), Purpose::Check) => {
                self.candidates.retain(|url| self.member.as_ref() != Some(url));
                self.set_route(None, Vec::new());
                self.ask(known, now, Purpose::Replace)
            }
            (Event::Unanswered(_), Purpose::Search) => {
                NO_MEMBER.clone_into(&mut known.problem);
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
        let urls = match purpose {
            Purpose::Search => return Action::Ask(Box::new(Question { request, ..all })),
            Purpose::Check | Purpose::Place => Vec::from_iter(self.member.clone()),
            Purpose::Improve if self.candidates.iter().all(|url| self.member.as_ref() == Some(url)) => {
                // The member may be cut off, and may list only members that are gone.
                all.urls.into_iter().filter(|url| self.member.as_ref() != Some(url)).collect()
            }
            Purpose::Improve | Purpose::Replace => {
                self.candidates.iter().filter(|url| self.member.as_ref() != Some(url)).cloned().collect()
            }
        };
        Action::Ask(Box::new(Question { request, urls, with_peers: false, at_once: false, limit }))
    }

    fn on_answer(
        &mut self,
        known: &mut Knowledge,
        now: Duration,
        url: String,
        answer: &JoinAnswer,
    ) -> Action {
        known.learn_answer(answer);
        let serving = || answer.members.iter().filter(|member| !member.client_urls.is_empty());
        let own = serving().find(|member| member.peer_urls.contains(&url));
        let client_urls = own.map(|member| member.client_urls.clone()).unwrap_or_default();
        let is_well = !answer.is_unwell && !client_urls.is_empty();
        if self.purpose == Purpose::Improve && !is_well && !self.route.client_urls.is_empty() {
            return self.ask(known, now, Purpose::Check);
        }
        if self.purpose == Purpose::Improve && client_urls.is_empty() {
            return Action::Pause(known.timeouts(1));
        }

        if !answer.is_unwell || self.candidates.is_empty() {
            self.candidates = serving().flat_map(|member| member.peer_urls.clone()).collect();
        }
        known.problem = if self.candidates.is_empty() { NO_CLIENT_URL.to_owned() } else { String::new() };
        let is_new = self.member.as_ref() != Some(&url);
        self.set_route(Some(url), client_urls);
        self.route.is_well = is_well;
        if !self.route.client_urls.is_empty() {
            self.route.proved_at = self.asked_at;
        }

        if let Verdict::Full { sync_interval_ms } = answer.verdict
            && answer.offers_place
            && !self.has_place
            && now >= self.next_request
        {
            self.next_request = now.saturating_add(Duration::from_millis(sync_interval_ms));
            return self.ask(known, now, Purpose::Place);
        }

        // New connections cannot depend on a member that is new or has no client URL, so the forwarder leaves it at once.
        self.unwell_since = (!is_well).then(|| self.unwell_since.unwrap_or(now));
        let is_overdue =
            self.unwell_since.is_some_and(|since| now >= since + known.timeouts(UNWELL_TIMEOUTS));
        let is_unused =
            !is_well && (is_new || self.route.client_urls.is_empty()) && !self.candidates.is_empty();
        if (is_overdue || is_unused) && self.purpose != Purpose::Improve {
            self.unwell_since = Some(now);
            return self.ask(known, now, Purpose::Improve);
        }
        Action::Pause(known.timeouts(1))
    }

    /// The number of the route stays if its member only stops taking new connections, because the open ones may still work.
    fn set_route(&mut self, member: Option<String>, client_urls: Vec<String>) {
        if member != self.member || !(client_urls.is_empty() || client_urls == self.used_urls) {
            (self.member, self.used_urls) = (member, client_urls.clone());
            self.route = Route { number: self.route.number + 1, ..Route::default() };
        }
        self.route.client_urls = client_urls;
    }
}
