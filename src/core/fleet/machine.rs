//! The roles of a machine, and the changes between them.

use super::forwarder::Forwarder;
use super::knowledge::Knowledge;
use super::member::{FOREIGN, Member};
use super::protocol::{JoinRequest, Verdict};
use super::readiness::Readiness;
use super::route::Route;
use super::seeker::Seeker;
use super::steps::{Action, Event, NoAnswer, Settings};
use std::collections::BTreeMap;
use std::time::Duration;

/// A machine forgets a caller after this many election timeouts, so that an operator can stop that cluster.
const CALLER_TIMEOUTS: u32 = 15;

/// The decisions of one process with a discovery token or a list.
///
/// The caller begins with [`Self::seek`] or [`Self::resume`]. Then it carries out one [`Action`] at a time, and passes
/// the result to [`Self::step`]. Times are readings of a monotonic clock.
#[derive(Debug)]
pub struct Machine {
    knowledge: Knowledge,
    role: Role,
}

#[derive(Debug)]
enum Role {
    /// It has no data, and will be a founder, a newcomer or a forwarder.
    Seeker(Seeker),
    /// It runs a member, which may have to return to its cluster.
    Member(Member),
    Forwarder(Forwarder),
}

impl Machine {
    /// Creates a machine that knows nothing yet.
    #[must_use]
    pub fn new(settings: Settings) -> Self {
        Self { knowledge: Knowledge::new(settings), role: Role::Member(Member::default()) }
    }

    /// Gives the machine one peer URL of each founder, instead of a token.
    #[must_use]
    pub fn with_list(mut self, list: Vec<String>) -> Self {
        self.knowledge.list = list;
        self
    }

    /// Lets the messages name the machines of the list. The keys are their peer URLs.
    #[must_use]
    pub fn with_names(mut self, names: BTreeMap<String, String>) -> Self {
        self.knowledge.names = names;
        self
    }

    /// Lets a machine with a list join its cluster, but never found it, nor agree that others do.
    #[must_use]
    pub fn only_joining(mut self) -> Self {
        self.knowledge.only_joins = true;
        self
    }

    /// A founder with this id at the token is this machine, whatever its name and address are there.
    pub fn set_stored_id(&mut self, id: Option<u64>) {
        self.knowledge.stored_id = id;
    }

    /// Tells a machine that has given way to a recovered member where that member runs. It then founds no cluster.
    pub fn follow(&mut self, cluster: u64, peer_urls: Vec<String>) {
        (self.knowledge.request.cluster, self.knowledge.has_met_cluster) = (Some(cluster), true);
        self.knowledge.learn_members(peer_urls);
    }

    /// A leader with the same list and secret has called. The machine founds no cluster, and asks that leader if
    /// no other member answers.
    pub fn on_called(&mut self, now: Duration, peer_urls: Vec<String>) {
        self.knowledge.caller = Some((peer_urls, now));
    }

    /// Begins to look for the cluster, because the data directory is empty. `request` has a random id, and
    /// `founder_id` is the id that the machine has as a founder.
    pub fn seek(&mut self, now: Duration, mut request: JoinRequest, founder_id: u64) -> Action {
        // A forwarder that has got a place is listed with its earlier id.
        if let Role::Forwarder(_) = self.role {
            request.id = self.knowledge.request.id;
        }
        if self.knowledge.has_met_cluster {
            request.cluster = self.knowledge.request.cluster;
        }
        self.knowledge.set_request(request);
        let mut seeker = Seeker::new(now, founder_id);
        let action = seeker.begin(&self.knowledge);
        self.role = Role::Seeker(seeker);
        action
    }

    /// Begins to watch over a member that has started. `request` has the ids of its data directory.
    pub fn resume(&mut self, request: JoinRequest) -> Action {
        self.knowledge.set_request(request);
        self.knowledge.has_met_cluster = true;
        self.knowledge.problem.clear();
        self.role = Role::Member(Member::default());
        Member::pause(&self.knowledge)
    }

    /// Takes the result of the last action, and returns the next one.
    pub fn step(&mut self, now: Duration, event: Event) -> Action {
        let remembered = self.knowledge.timeouts(CALLER_TIMEOUTS);
        self.knowledge.caller.take_if(|(_, called_at)| now > *called_at + remembered);
        // Only a member can raise the alarm. The other roles must just learn nothing from another cluster.
        let event = match event {
            Event::Answered { url, answer, .. }
                if matches!(answer.verdict, Verdict::Foreign { .. })
                    && !matches!(self.role, Role::Member(_)) =>
            {
                let reasons = vec![format!("{url}: this machine is refused, because {FOREIGN}")];
                Event::Unanswered(NoAnswer { reasons, ..NoAnswer::default() })
            }
            event => event,
        };
        let action = match &mut self.role {
            Role::Seeker(seeker) => seeker.step(&mut self.knowledge, now, event),
            Role::Member(member) => member.step(&mut self.knowledge, now, event),
            Role::Forwarder(forwarder) => forwarder.step(&mut self.knowledge, now, event),
        };
        if matches!(action, Action::Forward { .. }) {
            self.knowledge.problem.clear();
            self.role = Role::Forwarder(Forwarder::default());
        }
        action
    }

    /// What the machine waits for, or why its cluster refuses it. Empty if all is well.
    #[must_use]
    pub fn problem(&self) -> &str {
        &self.knowledge.problem
    }

    /// The peer URLs at which other members may answer.
    #[must_use]
    pub fn known_urls(&self) -> Vec<String> {
        self.knowledge.urls()
    }

    /// See [`Settings::can_forward`].
    #[must_use]
    pub fn can_forward(&self) -> bool {
        self.knowledge.settings.can_forward
    }

    /// Whether this process has passed its probation, so that a member that it starts needs none.
    #[must_use]
    pub fn has_served(&self) -> bool {
        self.knowledge.probation.is_over()
    }

    /// Whether the machine has no data, and has not heard of a cluster.
    #[must_use]
    pub fn has_no_cluster(&self) -> bool {
        matches!(&self.role, Role::Seeker(seeker) if !seeker.knows_cluster(&self.knowledge))
    }

    /// Whether the running member has got an answer that proves a quorum. Then it is not alone, even if it hears
    /// from no leader.
    #[must_use]
    pub fn has_seen_quorum(&self) -> bool {
        matches!(&self.role, Role::Member(member) if member.has_seen_quorum)
    }

    /// During [`Action::Found`], the service has shown the registration of this machine.
    pub fn on_registered(&mut self) {
        if let Role::Seeker(seeker) = &mut self.role {
            seeker.is_registered = true;
        }
    }

    /// What the start has reached, while the process runs no member.
    #[must_use]
    pub fn readiness(&self) -> Readiness {
        match &self.role {
            Role::Seeker(seeker) if seeker.is_registered => Readiness::Alone,
            Role::Forwarder(forwarder) if forwarder.route().path.is_usable() => Readiness::Ready,
            _ => Readiness::Needed,
        }
    }

    /// Returns a second machine for a forwarder that has got a place. It only keeps the route, for new clients until
    /// the member serves, and for the open connections until they end. It begins with [`Event::Woke`].
    #[must_use]
    pub fn keep_route(&self) -> Self {
        let mut forwarder = if let Role::Forwarder(forwarder) = &self.role {
            forwarder.clone()
        } else {
            Forwarder::default()
        };
        forwarder.has_place = true;
        Self { knowledge: self.knowledge.clone(), role: Role::Forwarder(forwarder) }
    }

    /// Where the clients go, if the machine forwards them.
    #[must_use]
    pub fn route(&self) -> Option<Route> {
        if let Role::Forwarder(forwarder) = &self.role { Some(forwarder.route()) } else { None }
    }
}
