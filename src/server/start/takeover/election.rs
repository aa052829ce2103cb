//! Decides whose state the members of a stopped etcd continue with. This module does no I/O.
//!
//! It is a single Raft election on etcd's logs, which needs the votes of all voters:
//!
//! - A *candidate* is a voter according to its own log. The best one has the highest last term, and
//!   then the highest last index.
//! - A voter votes for the best candidate when all voters in the log of that candidate have answered,
//!   and none of them has a newer log. The vote is stored with the identity, so it never changes.
//! - The candidate becomes the founder when all these voters have voted for it.
//!
//! **No acknowledged write is lost.** The log of the founder is at least as new as that of each voter.
//! So etcd could have elected it, and a leader has all committed entries. The founder applies its whole
//! log. As after any election, this commits the entries whose fate was open; their clients got no answer.
//! No etcd can commit more afterwards: a voter holds the lock of etcd's database from before it reads
//! the log until the fence stands.
//!
//! **There is one founder.** The logs may disagree about the last change of the members. But the voters
//! before and after a change overlap, and each votes once.
//!
//! | what happens | result |
//! | --- | --- |
//! | A voter starts late, crashes, or still runs etcd. | The others wait. Those that have voted keep answering. |
//! | Some members go back to etcd after others have voted. | The votes name an older log, so nobody founds. |
//! | A voter loses its new files, and converts again. | It waits as soon as any member has the state. It may have acknowledged writes since, so it must be replaced. |
//! | A learner starts late. | Nobody waits for it. It joins when any member has the state. |
//! | Another host calls the peer port. | It reads IDs, URLs and the end of the log, and changes nothing. Only answers from the URLs in the logs count. |

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A member, as a log lists it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Seat {
    pub peer_urls: Vec<String>,
    pub is_learner: bool,
}

/// The end of the log of one member of the etcd.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Log {
    pub member: u64,
    pub term: u64,
    pub index: u64,
    /// Decides between equal logs. It differs only if they were restored from different snapshots.
    pub revision: i64,
    /// The members after the last entry.
    pub members: BTreeMap<u64, Seat>,
}

impl Log {
    pub(super) fn has_voter(&self, id: u64) -> bool {
        self.members.get(&id).is_some_and(|seat| !seat.is_learner)
    }

    fn voters(&self) -> impl Iterator<Item = u64> {
        self.members.keys().copied().filter(|id| self.has_voter(*id))
    }

    pub(super) fn end(&self) -> (u64, u64) {
        (self.term, self.index)
    }
}

/// What a member tells the others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Answer {
    pub cluster: u64,
    pub log: Log,
    /// The log of the founder that this member has chosen.
    pub vote: Option<Log>,
    /// Whether it has the state of that founder.
    pub has_state: bool,
}

/// Why a member cannot decide yet. The numbers are IDs of members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Wait {
    /// These voters have not answered.
    Answers(Vec<u64>),
    /// This member is the best candidate, and these voters have not voted.
    Votes(Vec<u64>),
    /// This member is a learner, or was removed.
    NoVoter,
    /// This voter has the newest log, but is no candidate: it was about to remove itself.
    Leaving(u64),
    /// This voter has voted for another log.
    OtherVote(u64),
    /// This member has the state already, although it needed the vote of the one that asks.
    Founded(u64),
}

/// The log of the best candidate among those that have answered.
pub(super) fn best<'a>(own: &'a Answer, others: &'a [Answer]) -> Option<&'a Log> {
    let logs = others.iter().chain([own]).map(|answer| &answer.log);
    logs.filter(|log| log.has_voter(log.member)).max_by_key(|log| (log.end(), log.revision, log.member))
}

/// Returns the log of the founder, when the member with the answer `own` may write its files. `others`
/// are fresh answers of other members of its cluster.
pub(super) fn decide<'a>(own: &'a Answer, others: &'a [Answer]) -> Result<&'a Log, Wait> {
    let own_id = own.log.member;
    if let Some(running) = others.iter().find(|answer| answer.has_state) {
        let is_learner = |founder: &&Log| founder.members.get(&own_id).is_some_and(|seat| seat.is_learner);
        return running.vote.as_ref().filter(is_learner).ok_or(Wait::Founded(running.log.member));
    }
    let best = best(own, others).filter(|best| best.has_voter(own_id)).ok_or(Wait::NoVoter)?;
    let voters = || others.iter().chain([own]).filter(|answer| best.has_voter(answer.log.member));
    let silent: Vec<u64> = best.voters().filter(|id| voters().all(|voter| voter.log.member != *id)).collect();
    if !silent.is_empty() {
        return Err(Wait::Answers(silent));
    }
    if let Some(voter) = voters().find(|voter| voter.log.end() > best.end()) {
        return Err(Wait::Leaving(voter.log.member));
    }
    if let Some(voter) = voters().find(|voter| voter.vote.as_ref().is_some_and(|vote| vote != best)) {
        return Err(Wait::OtherVote(voter.log.member));
    }
    let undecided = voters().filter(|voter| voter.vote.is_none()).map(|voter| voter.log.member);
    let undecided: Vec<u64> = undecided.filter(|id| *id != own_id).collect();
    if best.member == own_id && !undecided.is_empty() {
        return Err(Wait::Votes(undecided));
    }
    Ok(best)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngExt as _, SeedableRng as _};

    /// Member 9 is a learner.
    fn answer(member: u64, (term, index): (u64, u64), members: &[u64]) -> Answer {
        let members = members.iter().map(|id| (*id, Seat { peer_urls: Vec::new(), is_learner: *id == 9 }));
        let log = Log { member, term, index, revision: 1, members: members.collect() };
        Answer { cluster: 1, log, vote: None, has_state: false }
    }

    #[test]
    fn each_situation_has_its_decision() {
        let at = |member, end| answer(member, end, &[1, 2, 3, 9]);
        // The first has many entries that were never committed.
        let [a, b, c, learner] = &[at(1, (2, 90)), at(2, (3, 11)), at(3, (3, 10)), at(9, (3, 12))];
        let voted = |voter: &Answer| Answer { vote: Some(b.log.clone()), ..voter.clone() };
        let running = &Answer { has_state: true, ..voted(c) };
        let leaving = &answer(1, (3, 12), &[2, 3]);
        let cases: [(&Answer, &[&Answer], Result<u64, Wait>); 14] = [
            (&answer(1, (2, 5), &[1, 9]), &[], Ok(1)),
            (a, &[], Err(Wait::Answers(vec![2, 3]))),
            (c, &[b, learner], Err(Wait::Answers(vec![1]))),
            (a, &[b, c, learner], Ok(2)),
            (a, &[b, &voted(c)], Ok(2)),
            (b, &[a, &voted(c)], Err(Wait::Votes(vec![1]))),
            (b, &[&voted(a), &voted(c)], Ok(2)),
            // The first two have run etcd again.
            (&at(1, (4, 20)), &[&at(2, (4, 20)), &voted(c)], Err(Wait::OtherVote(3))),
            (b, &[&voted(a), running], Err(Wait::Founded(3))),
            (learner, &[a, b, c], Err(Wait::NoVoter)),
            (learner, &[running], Ok(2)),
            (b, &[leaving, c], Err(Wait::Leaving(1))),
            (a, &[&answer(2, (3, 11), &[2, 3]), c], Err(Wait::NoVoter)),
            (a, &[&answer(2, (3, 11), &[1, 2, 3, 4]), c], Err(Wait::Answers(vec![4]))),
        ];
        for (number, (own, others, expected)) in cases.into_iter().enumerate() {
            let others: Vec<Answer> = others.iter().copied().cloned().collect();
            assert_eq!(decide(own, &others).map(|log| log.member), expected, "case {number}");
        }
    }

    /// Members ask in any order, and miss answers. With odd seeds, their logs disagree about a member,
    /// and those that have not voted sometimes run etcd again.
    #[test]
    fn at_most_one_member_founds_and_no_voter_has_a_newer_log() {
        for seed in 0..2000 {
            let (mut random, is_wild) = (rand_chacha::ChaCha8Rng::seed_from_u64(seed), seed % 2 == 1);
            let ids: Vec<u64> = (1..=random.random_range(2..=5)).collect();
            let mut all = Vec::new();
            for id in &ids {
                let listed = &ids[..ids.len() - usize::from(is_wild && random.random_bool(0.3))];
                all.push(answer(*id, (random.random_range(1..4), random.random_range(1..4)), listed));
            }
            for _ in 0..400 {
                let at = random.random_range(0..all.len());
                if all[at].vote.is_some() {
                    continue;
                }
                all[at].log.term += u64::from(is_wild && random.random_bool(0.05));
                let reached = all.iter().filter(|other| **other != all[at] && random.random_bool(0.8));
                let others: Vec<Answer> = reached.cloned().collect();
                all[at].vote = decide(&all[at], &others).ok().cloned();
                all[at].has_state = all[at].vote.as_ref() == Some(&all[at].log);
            }
            let founders: Vec<&Log> = all.iter().filter(|one| one.has_state).map(|one| &one.log).collect();
            assert!(founders.len() == 1 || (is_wild && founders.is_empty()), "seed {seed}: {all:?}");
            for founder in founders {
                let mut voters = all.iter().filter(|voter| founder.has_voter(voter.log.member));
                assert!(voters.all(|voter| voter.log.end() <= founder.end()), "seed {seed}: {all:?}");
            }
        }
    }
}
