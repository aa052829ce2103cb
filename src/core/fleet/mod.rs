//! How a machine finds its part in a cluster. It has a discovery token, or a list of the founders and a secret.
//!
//! A [`Machine`] makes all decisions of one process, and a [`Door`] those of the member that it asks. Like
//! `replica`, they have no sockets or clocks, so the simulation runs them.
//!
//! | a machine that | finds | becomes |
//! | --- | --- | --- |
//! | has no data | a token that lacks founders, and no member at any address that it knows | a founder |
//! | has no data | itself among the founders of a token, and no sign that the cluster has formed | a founder |
//! | has no data | itself on its list, all others empty and with the same list, and no leader that calls it | a founder |
//! | has no data | a member that admits it | a newcomer, and then a member |
//! | has no data | a full cluster | a forwarder, after its [probation](crate::replica::Probation) |
//! | has no data | no member, although it knows that the cluster has formed | nothing: it gives up |
//! | has begun alone, and then gets a token | see [`start::step`] | a machine without data, the owner of the token, or nothing |
//! | has data | a leader | a member |
//! | has data | no leader, but a member that lists it again | a member that returns |
//! | has data | no leader, but a full cluster | a forwarder, after its probation |
//! | has data | a member of another founding | a member with the alarm `SPLIT` |
//! | forwards | a free place, or a standby that gives way | a newcomer, or a member that returns; it forwards until it serves |
//!
//! Invariants:
//! - A machine that has met its cluster, or has read or was told that it runs, never founds one.
//! - A forwarder passes on a connection only if the member has proved its cluster after the connection was
//!   opened ([`Route`]).
//!
//! The leader's part is in `replica::membership::healing`, except for [`Token::claim`].

mod address;
mod copies;
mod door;
mod forwarder;
#[cfg(test)]
mod history_tests;
mod knowledge;
mod machine;
mod member;
mod protocol;
mod readiness;
mod route;
mod seeker;
pub mod start;
#[cfg(test)]
mod start_tests;
mod steps;
#[cfg(test)]
mod tests;
mod token;

pub use address::{AddressChoice, Check, Path};
pub use copies::{KeyOwner, urls_of_original};
pub use door::{Door, Judgement};
pub use machine::Machine;
pub use protocol::{AnsweredMember, JoinAnswer, JoinRequest, Verdict};
pub use readiness::{MemberStart, Readiness, StartSignal};
pub use route::{ClientPath, Route};
pub use steps::{Action, Event, NoAnswer, OwnState, Question, Refusal, Settings};
pub use token::{Claim, Holder, Token, TokenOwner, is_key_url, key_url};
