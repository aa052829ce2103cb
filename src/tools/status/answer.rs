//! What the members have answered, and what can be read from one answer.

use crate::frontend::advice::{self, Advice};
pub(super) use crate::frontend::status_document::ListedMember as Listed;
use crate::frontend::status_document::MemberStatus;
use crate::history::{HistoryId, Relation};
use crate::net::http::TOO_MANY_CONNECTIONS;
use crate::net::url::HttpUrl;
use crate::server::{NO_MEMBER_YET, ONE_WAY, OTHER_ADDRESS};
use crate::tls::is_about_secret;

/// Members connect to each other within this time after a start, or after a connection has ended.
pub(super) const CONNECTED_AFTER_SECONDS: u64 = 5;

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

/// Why a connection or a request has failed. Members of all releases report that as a text, which only
/// [`Cause::of`] reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// The two sides have different cluster secrets.
    Secret,
    /// The machine runs, but has no data, and has not joined yet.
    NoMember,
    /// The member has joined, but has not received the users yet.
    UsersUnknown,
    TooManyConnections,
    /// The caller has another address than the cluster lists.
    OtherAddress,
    /// The other side has got the call, but cannot call back.
    OneWay,
    /// Nothing answers at the address.
    Unreachable,
    Other,
}

impl Cause {
    pub(super) fn of(error: &str) -> Self {
        // An error may quote another one, so the more specific texts come first.
        const TEXTS: [(&str, Cause); 11] = [
            (NO_MEMBER_YET, Cause::NoMember),
            (advice::USERS_UNKNOWN, Cause::UsersUnknown),
            (TOO_MANY_CONNECTIONS, Cause::TooManyConnections),
            (OTHER_ADDRESS, Cause::OtherAddress),
            (ONE_WAY, Cause::OneWay),
            ("timed out", Cause::Unreachable),
            ("deadline has elapsed", Cause::Unreachable),
            ("does not answer", Cause::Unreachable),
            ("Connection refused", Cause::Unreachable),
            ("No route to host", Cause::Unreachable),
            ("is unreachable", Cause::Unreachable),
        ];
        if is_about_secret(error) {
            return Self::Secret;
        }
        TEXTS.iter().find(|(text, _)| error.contains(text)).map_or(Self::Other, |(_, cause)| *cause)
    }
}

/// A health check that a member fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Check {
    Started,
    Core,
    Membership,
    Leader,
    Disk,
    CaughtUp,
    Probation,
    Writes,
    /// One of another release.
    Other,
}

impl Check {
    /// Takes the name in `/readyz`.
    fn named(name: &str) -> Self {
        match name {
            "started" => Self::Started,
            "core" => Self::Core,
            "membership" => Self::Membership,
            "leader" => Self::Leader,
            "disk" => Self::Disk,
            "caught-up" => Self::CaughtUp,
            "probation" => Self::Probation,
            "writes" => Self::Writes,
            _ => Self::Other,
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
pub(super) fn connection_errors<'a>(answers: &'a [Answer], id: &'a str) -> impl Iterator<Item = &'a str> {
    answers.iter().filter_map(move |answer| answer.link_to(id)?.connection_error.as_deref())
}

impl Answer {
    /// Two clusters with the same settings have the same ID.
    pub(super) fn is_foreign_to(&self, other: &Self) -> bool {
        let have_clusters = !self.members.is_empty() && !other.members.is_empty();
        (have_clusters && self.cluster_id != other.cluster_id)
            || Relation::between(self.history_id, other.history_id) == Relation::Other
    }

    /// Whether its connections may still be opening.
    pub(super) fn has_just_started(&self) -> bool {
        self.uptime.is_some_and(|seconds| seconds < CONNECTED_AFTER_SECONDS)
    }

    /// The checks that it fails, each with its problem.
    pub(super) fn failed_checks(&self) -> impl Iterator<Item = (Check, &String)> {
        self.problems.iter().map(|(name, problem)| (Check::named(name), problem))
    }

    pub(super) fn fails(&self, check: Check) -> bool {
        self.failed_checks().any(|(failed, _)| failed == check)
    }

    /// The advice for a member that its cluster does not take back.
    pub(super) fn exclusion(&self) -> Option<&Advice> {
        self.mistakes.iter().find(|mistake| mistake.meaning == advice::REFUSED)
    }

    /// Whether the cluster lists it at none of its own peer URLs.
    pub(super) fn has_unlisted_address(&self) -> bool {
        let is_listed = |url| self.link_to(&self.id).is_none_or(|own| own.peer_urls.contains(url));
        !self.peer_urls.is_empty() && !self.peer_urls.iter().any(is_listed)
    }

    /// The leader, if this member is that one or has just heard from it. A standby remembers a dead leader.
    pub(super) fn working_leader(&self) -> Option<&String> {
        self.leader
            .as_ref()
            .filter(|leader| **leader == self.id || self.healthy || self.failures_survived.is_some())
    }

    /// Whether the secret that this member uses is none of those that another one accepts.
    pub(super) fn is_refused_by(&self, other: &Self) -> bool {
        let (Some(own), Some(accepted)) = (&self.secret, &other.secret) else { return false };
        accepted.split(',').all(|accepted| own.split(',').next() != Some(accepted))
    }

    pub(super) fn link_to(&self, id: &str) -> Option<&Listed> {
        self.members.iter().find(|member| member.id == id)
    }
}
