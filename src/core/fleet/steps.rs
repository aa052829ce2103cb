//! What a [`Machine`](super::Machine) asks its caller to do, and what the caller reports back. Plain data.

use super::protocol::{JoinAnswer, JoinRequest};
use super::route::ClientPath;
use super::token::Token;
use crate::replica::{Lineage, MemberInfo};
use std::collections::BTreeMap;
use std::time::Duration;

/// The settings that concern the decisions of a machine.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// The unit of most waits, so that they grow on a slow network.
    pub election_timeout: Duration,
    /// Whether the operator has named addresses of members.
    pub has_peers: bool,
    /// Whether the machine can forward its clients. An embedded member cannot.
    pub can_forward: bool,
}

/// The next thing to do. Unless an action ends the role of the machine, the caller answers it with one [`Event`].
#[derive(Clone, Debug)]
pub enum Action {
    /// Wait, and then report [`Event::Woke`]. A forwarder wakes up early if a connection waits for a proof.
    Pause(Duration),
    /// Read the token, and report [`Event::Token`].
    ReadToken {
        /// The machine knows no member. So wait for a service that does not answer, and fail without the token.
        is_needed: bool,
    },
    /// Ask members, and report [`Event::Answered`] or [`Event::Unanswered`].
    Ask(Box<Question>),
    /// Start as a founder. With a token, first register, and wait for the other founders.
    Found {
        /// If others get all places, report [`Event::Woke`] instead of failing.
        may_join_instead: bool,
    },
    /// Join through the client port of one of these members, and start. Otherwise, report [`Event::Unanswered`].
    JoinThroughClientPort {
        /// The id of the cluster.
        cluster: u64,
        /// The peer URLs of the members.
        urls: Vec<String>,
        /// The members accept only a client with a certificate.
        needs_certificate: bool,
    },
    /// Create the data directory of a newcomer, and start as a member.
    Join {
        /// The id of the cluster.
        cluster: u64,
        /// The id of this member.
        id: u64,
        /// The members, including this one.
        members: BTreeMap<u64, MemberInfo>,
    },
    /// Let the running member accept the messages of these members, and report [`Event::Woke`].
    Introduce(BTreeMap<u64, MemberInfo>),
    /// Tell the running member that this one belongs to another founding, and report [`Event::Woke`].
    ReportSplit(u64),
    /// Tell the running member that its cluster does not take it back, and report [`Event::Woke`].
    ReportRefusal,
    /// Stop the member if it runs, and forward the clients. Then report [`Event::Woke`].
    Forward {
        /// The number of members of the full cluster.
        members: usize,
    },
    /// Start a member with the data directory, which may be empty. See [`Machine::keep_route`](super::Machine::keep_route).
    Restart,
    /// End the start with an error.
    Quit(Refusal),
}

/// Whom to ask.
#[derive(Clone, Debug)]
pub struct Question {
    /// The caller adds the challenge and the nonce.
    pub request: JoinRequest,
    /// Peer URLs, to be tried in a random order until a member decides. A leader asks all, and prefers the answer of
    /// a second cluster.
    pub urls: Vec<String>,
    /// Also ask the addresses that the operator has named.
    pub with_peers: bool,
    /// Ask all at the same time.
    pub at_once: bool,
    /// Give up after this time.
    pub limit: Option<Duration>,
}

/// The result of an [`Action`].
#[derive(Clone, Debug)]
pub enum Event {
    /// The action has no other result. A running member adds its state.
    Woke(Option<OwnState>),
    /// The token, or why the service has not answered.
    Token(Result<Token, String>),
    /// A member has proved that it knows the token. It has made a decision, unless nobody has.
    Answered {
        /// The peer URL at which it was asked.
        url: String,
        /// Its answer.
        answer: Box<JoinAnswer>,
        /// Only for a forwarder: the path to each member of the answer, by its id.
        paths: BTreeMap<u64, ClientPath>,
    },
    /// No member has answered.
    Unanswered(NoAnswer),
}

/// Why no member has answered.
#[derive(Clone, Debug, Default)]
pub struct NoAnswer {
    /// One text for each address.
    pub reasons: Vec<String>,
    /// The peer URLs of members that admit no machine at their peer port, because their cluster does not heal itself.
    pub without_healing: Vec<String>,
    /// The peer URLs of members that refuse the question, as if they had another token.
    pub refusing: Vec<String>,
    /// The peer URLs of machines that say that they have no cluster, and would found the same one.
    pub empty: Vec<String>,
}

/// What a running member knows about itself.
#[derive(Clone, Debug)]
pub struct OwnState {
    /// The time since its last contact with a working leader. `None` if it has had none since its start.
    pub leader_contact: Option<Duration>,
    /// See [`Probation`](crate::replica::Probation).
    pub is_on_probation: bool,
    /// The peer URLs of the members that it lists.
    pub peer_urls: Vec<String>,
    /// Where the token alone admits nobody, it must not lead this member and its clients elsewhere either.
    pub trusts_token: bool,
    /// The history of its data.
    pub lineage: Lineage,
    /// If it leads a cluster that heals itself: the peer URLs of the members that answer it.
    pub followers: Option<Vec<String>>,
}

/// Why a machine without data cannot start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// No member has answered for a long time, for these reasons.
    NoAnswer(String),
    /// The cluster is full with this many members, and the machine cannot forward.
    Full(usize),
    /// The cluster lists the machine with this id, and with another data directory.
    Replaced(u64),
    /// An operator must change this first.
    Refused(String),
    /// The machine [only joins](super::Machine::only_joining), and the cluster admits nobody through its list. But an
    /// operator may have added the machine. The text has the answers.
    NotOffered(String),
}
