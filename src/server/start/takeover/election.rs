//! Decides with whose log the members of an etcd continue. This module does no I/O.
//!
//! It is one instance of Paxos, in which the members read each other's [`Answer`] instead of sending messages.
//! A member saves each step before it shows it, and shuts its etcd out before the first one. It takes no
//! step until it sees that a quorum has stopped, so waiting changes nothing.
//!
//! 1. The member with the newest log begins a *ballot*, and the others *promise* it.
//! 2. With the promises of a quorum, it *accepts* the log of the last ballot that any of them has accepted,
//!    or else the newest of their logs. The others accept the same.
//! 3. A member that sees a quorum accept one ballot, or a member that has seen that, stores its *vote*.
//!
//! **No acknowledged write is lost.** No log of that quorum is newer than the chosen one. So etcd could have
//! elected its member, and a leader has all committed entries. The whole log is applied: as after any
//! election, this commits the entries whose fate was open. **etcd accepts no later write**, because it
//! would need one of that quorum.
//!
//! **One log is chosen**, although the logs may list different voters. If the last change of the voters may
//! be uncommitted, a quorum needs a majority both before and after it. So all quorums overlap.
//!
//! | what happens | result |
//! | --- | --- |
//! | A minority is dead, late, or still runs etcd. | The others decide. It joins later, and so do learners. |
//! | The member that has begun a ballot dies. | Another one finishes it, or begins the next. |
//! | All members with the chosen data die before they have passed it on. | The others wait for one of them. |
//! | A member that was leaving has the newest log, and the others are no quorum. | All wait, and etcd can start again. |
//! | A member dies during a ballot, and the late one that could replace it has a later term. | That looks like the next case, so it waits. |
//! | Members go back to etcd, and one with a vote is forgotten. | A member that it knows by a retired incarnation does not hear it. Nor does a log that has grown since follow that vote. |
//! | Two members have other keys at the same revision. | They do not count for each other's quorum. |
//! | Another host calls the peer port. | It reads IDs, URLs, hashes and the end of the log, and changes nothing. |

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A round, and the member that has begun it.
type Ballot = (u64, u64);

/// A member, as a log lists it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Seat {
    pub peer_urls: Vec<String>,
    pub is_learner: bool,
}

/// The end of the log of one member of the etcd.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Log {
    pub member: u64,
    pub term: u64,
    pub index: u64,
    /// The highest index that is known to be committed.
    pub committed: u64,
    /// The revision of etcd after the last entry, and a hash of its keys.
    pub revision: i64,
    pub keys_hash: u64,
    /// A hash of all converted data that is replicated.
    pub state_hash: u64,
    /// The members after the last entry.
    pub members: BTreeMap<u64, Seat>,
    /// The member whose vote an uncommitted change gives or takes.
    pub changing: Option<u64>,
    /// The conversion may differ from what etcd has done, so it must not be chosen.
    pub is_doubtful: bool,
}

impl Log {
    pub(super) fn has_voter(&self, id: u64) -> bool {
        self.members.get(&id).is_some_and(|seat| !seat.is_learner)
    }

    pub(super) fn voters(&self) -> BTreeSet<u64> {
        self.members.keys().copied().filter(|id| self.has_voter(*id)).collect()
    }

    pub(super) fn end(&self) -> (u64, u64) {
        (self.term, self.index)
    }

    fn has_quorum(&self, answers: &[&Answer], counts: impl Fn(&Answer) -> bool) -> bool {
        let ids: BTreeSet<u64> =
            answers.iter().filter(|answer| counts(answer)).map(|answer| answer.log.member).collect();
        let after = self.voters();
        let before = &after ^ &self.changing.into_iter().collect();
        [before, after].iter().all(|voters| voters.intersection(&ids).count() * 2 > voters.len())
    }

    /// Whether nothing in this log suggests that etcd has run again since `chosen` was. That would have
    /// needed an election.
    fn supports(&self, chosen: &Self) -> bool {
        self.term <= chosen.term && self.committed <= chosen.index
    }
}

/// What a member tells the others.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Answer {
    /// [`Self::FORMAT`]. Release 0.2.0 has none, and its vote only counts with `has_state`.
    pub format: u32,
    pub cluster: u64,
    pub log: Log,
    /// The members whose keys are not those that this one had at their revision.
    pub differs: BTreeSet<u64>,
    pub promised: Option<Ballot>,
    pub accepted: Option<(Ballot, Log)>,
    /// The chosen log.
    pub vote: Option<Log>,
    /// Whether it runs with the data of that log.
    pub has_state: bool,
    /// The incarnations of the members, as far as it knows them while it runs.
    pub incarnations: BTreeSet<u64>,
    /// Its own incarnations in swaps that `quorate swap back` has undone.
    pub retired: BTreeSet<u64>,
}

impl Answer {
    pub(super) const FORMAT: u32 = 2;

    /// The log that this member has chosen, or else accepted.
    fn choice(&self) -> Option<&Log> {
        self.vote.as_ref().or(self.accepted.as_ref().map(|(_, log)| log))
    }

    fn agrees_with(&self, other: &Self) -> bool {
        !self.differs.contains(&other.log.member) && !other.differs.contains(&self.log.member)
    }
}

/// Why a member can take no step. The numbers are IDs of members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Wait {
    /// Too few voters have stopped their etcd.
    Quorum,
    /// The next step is that of other members.
    Others,
    /// These two have different keys, and no quorum agrees.
    Diverged(u64, u64),
    /// etcd may have run after this member has chosen a log.
    Outdated(u64),
    /// See [`Log::is_doubtful`].
    Doubtful,
    /// The chosen log does not list this member.
    Removed,
}

/// The newest log whose member these members could have elected.
fn electable<'a>(answers: &[&'a Answer]) -> Option<&'a Log> {
    let candidates = answers.iter().filter(|candidate| {
        let log = &candidate.log;
        !log.is_doubtful
            && log.has_voter(log.member)
            && log.has_quorum(answers, |voter| voter.log.end() <= log.end() && voter.agrees_with(candidate))
    });
    candidates.map(|candidate| &candidate.log).max_by_key(|log| (log.end(), log.member))
}

/// The log that is chosen, if the member with the answer `own` can tell.
fn chosen<'a>(own: &Answer, all: &[&'a Answer]) -> Option<&'a Log> {
    all.iter().find_map(|known| {
        let log = known.choice()?;
        let confirms = |other: &Answer| {
            other.choice() == Some(log)
                && other.log.supports(log)
                && (known.vote.is_some() || other.accepted == known.accepted)
        };
        let is_chosen = (known.vote.is_some() && own.log.supports(log)) || log.has_quorum(all, confirms);
        (is_chosen && own.log.committed <= log.index).then_some(log)
    })
}

/// Returns the next answer of a member without a vote. `others` are the last answers of the members of its
/// cluster that it can reach.
pub(super) fn step(own: &Answer, others: &BTreeMap<u64, Answer>) -> Result<Answer, Wait> {
    let id = own.log.member;
    let all: Vec<&Answer> = others.values().chain([own]).collect();
    if let Some(log) = chosen(own, &all) {
        let voted = Answer { vote: Some(log.clone()), ..own.clone() };
        return if log.members.contains_key(&id) { Ok(voted) } else { Err(Wait::Removed) };
    }
    let is_outdated = |other: &&Answer| {
        other.vote.is_some() || other.choice().is_some_and(|log| own.log.committed > log.index)
    };
    if let Some(other) = others.values().find(is_outdated) {
        return Err(Wait::Outdated(other.log.member));
    }
    let top = all.iter().filter_map(|answer| answer.promised).max();
    if let Some(accepted) = last_accepted(&all).filter(|(ballot, _)| Some(*ballot) == top) {
        let next = Answer { promised: top, accepted: Some(accepted.clone()), ..own.clone() };
        if next != *own {
            return Ok(next);
        }
        return Err(if own.log.supports(&accepted.1) {
            Wait::Others
        } else {
            Wait::Outdated(accepted.1.member)
        });
    }
    let Some(best) = electable(&all) else {
        let pair =
            all.iter().find_map(|answer| Some(Wait::Diverged(answer.log.member, *answer.differs.first()?)));
        return Err(pair.unwrap_or(if own.log.is_doubtful { Wait::Doubtful } else { Wait::Quorum }));
    };
    match top {
        Some(ballot) if ballot.1 == id && own.promised == top => propose(own, ballot, all),
        _ if best.member == id => {
            let round = top.map_or(1, |(round, _)| round.saturating_add(1));
            Ok(Answer { promised: Some((round, id)), ..own.clone() })
        }
        _ if own.promised < top => Ok(Answer { promised: top, ..own.clone() }),
        _ => Err(Wait::Others),
    }
}

fn last_accepted<'a>(answers: &[&'a Answer]) -> Option<&'a (Ballot, Log)> {
    answers.iter().filter_map(|answer| answer.accepted.as_ref()).max_by_key(|(ballot, _)| *ballot)
}

fn propose(own: &Answer, ballot: Ballot, mut answers: Vec<&Answer>) -> Result<Answer, Wait> {
    answers.retain(|answer| answer.promised == Some(ballot));
    let newest = electable(&answers).ok_or(Wait::Others)?;
    let log = last_accepted(&answers).map_or(newest, |(_, log)| log);
    Ok(Answer { accepted: Some((ballot, log.clone())), ..own.clone() })
}
