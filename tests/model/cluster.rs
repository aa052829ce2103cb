//! The state of three voters, and each step that they can take. README.md explains the abstractions.

use crate::leader::{Leader, Log};
use crate::lease::{Entry, Lease};
use crate::network::{Network, SentPing, SentPong, SentVote, send};
use crate::product::position::LogPosition;
use crate::product::{EarlyAckNote, Receiver, Stored};
use crate::proto::peer::{Ping, Pong};
use raft::eraftpb::Message;
use std::time::Duration;

const VOTERS: [u8; 3] = [0, 1, 2];
const FOUNDING_TERM: u8 = LogPosition::FOUNDING.term as u8;
pub(crate) const FIRST_TERM: u8 = FOUNDING_TERM + 1;

/// A voter only compares the session in a ping with its own, so two values stand for all.
const PRESENT_SESSION: u64 = 2;
const EARLIER_SESSION: u64 = 1;

/// How often each step may happen in one run. All other steps, such as restarts, have no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Bounds {
    pub(crate) pings: u8,
    pub(crate) keep_alives: u8,
    pub(crate) campaigns: u8,
    /// The answers to candidates, granted or not.
    pub(crate) votes: u8,
    pub(crate) outages: u8,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Step {
    /// A leader pings both followers. It may first propose and announce the renewal for a new keep-alive.
    Tick {
        at: u8,
        keep_alive: bool,
    },
    /// A leader notices an outage.
    Outage {
        at: u8,
    },
    ProposeRestart {
        at: u8,
    },
    Apply {
        at: u8,
    },
    /// A heartbeat and a ping arrive. A late pong can make the leader name an earlier process at any time.
    Ping {
        to: u8,
        ping: SentPing,
        names_process: bool,
    },
    Pong(SentPong),
    /// A leader gets a pong that confirms nothing, or only the ping of an earlier term.
    OtherPong {
        at: u8,
        noted_term: u8,
    },
    /// The disk stores the term. It hangs until then.
    Sync {
        at: u8,
    },
    Restart {
        at: u8,
    },
    Campaign {
        at: u8,
        term: u8,
    },
    Vote {
        at: u8,
        candidate: u8,
        term: u8,
    },
    /// A candidate gets an answer, but does not get to apply an entry of its term.
    Count(SentVote),
    /// A candidate wins, and commits this many unapplied entries of the last leader. The others are lost.
    Win {
        vote: SentVote,
        kept: u8,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Role {
    Follower,
    Candidate,
    Leader(Box<Leader>),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Voter {
    role: Role,
    note: EarlyAckNote,
    term: u8,
    durable_term: u8,
    /// It has voted in its durable term.
    has_voted: bool,
    has_entries: bool,
}

impl Voter {
    /// Starts a process. The lease was imported, because only then does a disk without entries matter.
    fn start(term: u8, has_voted: bool, has_entries: bool) -> Self {
        let note = EarlyAckNote::at_start(Stored {
            term: term.into(),
            applied_term: if has_entries { term } else { FOUNDING_TERM }.into(),
            last_index: LogPosition::FOUNDING.index + u64::from(has_entries),
            has_ttls: true,
        });
        Self { role: Role::Follower, note, term, durable_term: term, has_voted, has_entries }
    }

    fn follow(&mut self, term: u8) {
        (self.role, self.term) = (Role::Follower, term);
    }

    fn sync(&mut self) {
        self.has_voted &= self.durable_term == self.term;
        self.durable_term = self.term;
    }

    fn count(&mut self, vote: SentVote) {
        let mut message = Message { term: vote.term.into(), ..Message::default() };
        vote.note.add_to_vote(&mut message);
        self.note.on_vote(&message);
    }

    fn leader(&self) -> Option<&Leader> {
        if let Role::Leader(leader) = &self.role { Some(leader) } else { None }
    }

    fn leader_mut(&mut self) -> &mut Leader {
        let Role::Leader(leader) = &mut self.role else { unreachable!("only a leader has this step") };
        leader
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Cluster {
    voters: [Voter; 3],
    network: Network,
    /// The last term that had a leader, and its log. Only that leader can commit entries.
    pub(crate) last_term: u8,
    pub(crate) last_log: Log,
    /// The number of keep-alives that were sent, and the last one that was acknowledged early.
    keep_alives: u8,
    pub(crate) acknowledged: u8,
    /// What is left of the bounds.
    left: Bounds,
}

impl Cluster {
    /// Voter 1 has elected voter 0. Voter 2 has heard nothing, and stores no entry unless it leads.
    pub(crate) fn new(bounds: Bounds) -> Self {
        let new = Voter::start(FOUNDING_TERM, false, false);
        let follower = Voter {
            term: FIRST_TERM,
            durable_term: FIRST_TERM,
            has_voted: true,
            has_entries: true,
            ..new.clone()
        };
        let leader = Leader::new(Lease::default(), new.note.has_open_early_acks());
        Self {
            voters: [Voter { role: Role::Leader(Box::new(leader)), ..follower.clone() }, follower, new],
            network: Network::default(),
            last_term: FIRST_TERM,
            last_log: Log::default(),
            keep_alives: 0,
            acknowledged: 0,
            left: bounds,
        }
    }

    /// The leader of the last term, unless it has stopped or stepped down.
    pub(crate) fn last_leader(&self) -> Option<&Leader> {
        self.voters.iter().filter(|voter| voter.term == self.last_term).find_map(Voter::leader)
    }

    /// The lease that an expiry of the last leader would find. That entry follows its log and a due restart.
    pub(crate) fn lease_before_expiry(&self) -> Option<Lease> {
        let leader = self.last_leader()?;
        let restart = leader.report.must_restart().then_some(Entry::Restart(self.keep_alives));
        Some(leader.log.lease.after(&leader.log.unapplied).after(restart.as_slice()))
    }

    /// Whether a keep-alive can still be acknowledged early or was, and a leader can still expire its lease.
    pub(crate) fn is_at_risk(&self) -> bool {
        let may_vote = self.left.votes > 0 || self.network.votes.iter().any(|vote| vote.is_granted);
        let may_campaign =
            self.left.campaigns > 0 || self.voters.iter().any(|voter| voter.role == Role::Candidate);
        let has_keep_alive = self.acknowledged > 0
            || (self.left.pings > 0 && self.left.keep_alives > 0)
            || self.voters.iter().filter_map(Voter::leader).any(Leader::owes_answer);
        has_keep_alive && (self.last_leader().is_some() || (may_vote && may_campaign))
    }

    pub(crate) fn steps(&self, steps: &mut Vec<Step>) {
        for (at, voter) in VOTERS.into_iter().zip(&self.voters) {
            if let Some(leader) = voter.leader() {
                self.leader_steps(at, leader, steps);
            }
            self.election_steps(at, steps);
            for &ping in self.network.pings.iter().filter(|ping| ping.from != at) {
                steps.push(Step::Ping { to: at, ping, names_process: false });
                if !ping.precedes_start[usize::from(at)] {
                    steps.push(Step::Ping { to: at, ping, names_process: true });
                }
            }
            steps.extend((voter.durable_term < voter.term).then_some(Step::Sync { at }));
            steps.push(Step::Restart { at });
        }
    }

    fn leader_steps(&self, at: u8, leader: &Leader, steps: &mut Vec<Step>) {
        if self.left.pings > 0 {
            steps.push(Step::Tick { at, keep_alive: false });
            steps.extend((self.left.keep_alives > 0).then_some(Step::Tick { at, keep_alive: true }));
        }
        if leader.report.must_restart() {
            steps.push(Step::ProposeRestart { at });
        } else if self.left.outages > 0 {
            steps.push(Step::Outage { at });
        }
        if self.voters[usize::from(at)].term == self.last_term && !leader.log.unapplied.is_empty() {
            steps.push(Step::Apply { at });
        }
        for noted_term in [0, self.voters[usize::from(at)].term - 1] {
            steps.push(Step::OtherPong { at, noted_term });
        }
        steps.extend(self.network.pongs.iter().filter(|pong| pong.to == at).copied().map(Step::Pong));
    }

    fn election_steps(&self, at: u8, steps: &mut Vec<Step>) {
        let voter = &self.voters[usize::from(at)];
        if self.left.campaigns > 0 {
            // It may have learned of any term from a rejection.
            let highest = self.voters.iter().map(|voter| voter.term).fold(FIRST_TERM, u8::max);
            steps.extend(
                (voter.term.max(FIRST_TERM)..=highest).map(|term| Step::Campaign { at, term: term + 1 }),
            );
        }
        if self.left.votes > 0 {
            let requests = self.network.campaigns.iter().filter(|(_, candidate)| *candidate != at);
            steps.extend(requests.map(|&(term, candidate)| Step::Vote { at, candidate, term }));
        }
        for &vote in self.network.votes.iter().filter(|vote| vote.to == at && voter.role == Role::Candidate) {
            steps.push(Step::Count(vote));
            if vote.is_granted && vote.term == voter.term && vote.term > self.last_term {
                steps.extend((0..=self.last_log.unapplied.len() as u8).map(|kept| Step::Win { vote, kept }));
            }
        }
    }

    pub(crate) fn take(&mut self, step: Step) {
        match step {
            Step::Tick { at, keep_alive } => self.tick(at, keep_alive),
            Step::Outage { at } => {
                self.left.outages -= 1;
                self.voter(at).leader_mut().report.require_restart();
            }
            Step::ProposeRestart { at } => {
                let keep_alives = self.keep_alives;
                self.voter(at).leader_mut().propose_restart(keep_alives);
            }
            Step::Apply { at } => self.voter(at).leader_mut().apply(),
            Step::Ping { to, ping, names_process } => self.on_ping(to, ping, names_process),
            Step::Pong(pong) => self.on_pong(pong),
            Step::OtherPong { at, noted_term } => {
                self.on_pong(SentPong { from: (at + 1) % 3, to: at, noted_term, time: u8::MAX });
            }
            Step::Sync { at } => self.voter(at).sync(),
            Step::Restart { at } => {
                let voter = self.voter(at);
                *voter = Voter::start(voter.durable_term, voter.has_voted, voter.has_entries);
                self.network.set_precedes_start(at, true);
            }
            Step::Campaign { at, term } => {
                self.left.campaigns -= 1;
                let voter = self.voter(at);
                (voter.role, voter.term, voter.durable_term, voter.has_voted) =
                    (Role::Candidate, term, term, true);
                send(&mut self.network.campaigns, (term, at));
            }
            Step::Vote { at, candidate, term } => self.vote(at, candidate, term),
            Step::Count(vote) => {
                let candidate = self.voter(vote.to);
                candidate.count(vote);
                if vote.term > candidate.term {
                    candidate.follow(vote.term);
                }
            }
            Step::Win { vote, kept } => self.win(vote, kept),
        }
        self.flush();
        self.drop_useless_messages();
    }

    fn voter(&mut self, id: u8) -> &mut Voter {
        &mut self.voters[usize::from(id)]
    }

    fn tick(&mut self, at: u8, keep_alive: bool) {
        self.left.pings -= 1;
        self.left.keep_alives -= u8::from(keep_alive);
        self.keep_alives += u8::from(keep_alive);
        let number = keep_alive.then_some(self.keep_alives);

        let voter = self.voter(at);
        let are_open = voter.leader_mut().tick(number);
        let (term, time) = (voter.term, voter.leader_mut().now);
        voter.note.on_own_early_acks(term.into(), Duration::from_micros(time.into()), are_open);
        let is_open = voter.note.has_open_early_acks();
        send(&mut self.network.pings, SentPing { from: at, term, time, is_open, precedes_start: [false; 3] });
    }

    fn on_ping(&mut self, to: u8, sent: SentPing, names_process: bool) {
        let voter = self.voter(to);
        if sent.term >= voter.term {
            voter.follow(sent.term);
        }
        let ping = Ping {
            sent_micros: sent.time.into(),
            leads_term: sent.term.into(),
            open_early_acks: sent.is_open,
            receiver_session: if names_process { PRESENT_SESSION } else { EARLIER_SESSION },
            ..Ping::default()
        };
        let receiver = Receiver {
            term: voter.term.into(),
            durable_term: voter.durable_term.into(),
            session: PRESENT_SESSION,
            // The sender of an old ping may lead again.
            follows_sender: voter.role == Role::Follower,
        };
        let before = voter.note;
        let pong = voter.note.answer(&ping, receiver);
        if voter.note != before {
            // The date protects the note from now on. Forgetting the start only allows more deliveries.
            self.network.set_precedes_start(to, false);
        }
        if pong.noted_term != 0 {
            let (noted_term, time) = (pong.noted_term as u8, pong.sent_micros as u8);
            send(&mut self.network.pongs, SentPong { from: to, to: sent.from, noted_term, time });
        }
    }

    fn on_pong(&mut self, sent: SentPong) {
        let (sent_micros, noted_term) = (sent.time.into(), sent.noted_term.into());
        let voter = self.voter(sent.to);
        let (term, pong) = (voter.term.into(), Pong { sent_micros, noted_term, ..Pong::default() });
        voter.leader_mut().report.on_pong(term, sent.from.into(), &pong);
    }

    /// A voter compares no logs here, because [`Step::Win`] gives the winner all committed entries.
    fn vote(&mut self, at: u8, candidate: u8, term: u8) {
        self.left.votes -= 1;
        let voter = self.voter(at);
        if term > voter.term {
            voter.follow(term);
        }
        voter.sync();
        let is_granted = term == voter.term && !voter.has_voted;
        voter.has_voted |= is_granted;
        let vote = SentVote { from: at, to: candidate, term: voter.term, is_granted, note: voter.note };
        self.network.send_vote(vote);
    }

    fn win(&mut self, vote: SentVote, kept: u8) {
        let lease = self.last_log.lease.after(&self.last_log.unapplied[..kept.into()]);
        self.last_term = vote.term;
        let winner = self.voter(vote.to);
        winner.count(vote);
        winner.has_entries = true;
        winner.role = Role::Leader(Box::new(Leader::new(lease, winner.note.has_open_early_acks())));
    }

    /// Each leader answers what it can, also if it was replaced.
    fn flush(&mut self) {
        for (at, voter) in (0..).zip(&mut self.voters) {
            let Role::Leader(leader) = &mut voter.role else { continue };
            let answered = leader.take_answers([(at + 1) % 3, (at + 2) % 3]);
            self.acknowledged = self.acknowledged.max(answered.unwrap_or(0));
            if voter.term == self.last_term {
                self.last_log.clone_from(&leader.log);
            }
        }
    }

    /// Drops the messages that no step can deliver any more, so that they make no further states.
    fn drop_useless_messages(&mut self) {
        if self.left.votes == 0 {
            self.network.campaigns.clear();
        }
        let voter = |id: u8| &self.voters[usize::from(id)];
        if self.left.campaigns == 0 {
            self.network.votes.retain(|vote| voter(vote.to).role == Role::Candidate);
        }
        // `Step::OtherPong` stands for these.
        self.network
            .pongs
            .retain(|pong| voter(pong.to).leader().is_some() && voter(pong.to).term == pong.noted_term);
    }
}
