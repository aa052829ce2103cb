//! Linearizable reads by ReadIndex (Raft thesis, section 6.4).
//!
//! In each round, a member asks the leader for its commit index, and the leader confirms that it
//! still leads. All reads that were waiting when the round began can be answered when this member
//! has applied the log up to that index. A read that arrives later needs a new round:
//!
//! ```text
//!  read A ----+
//!  read B ----+-- round 1 -- index 10 confirmed -- applied >= 10 -- answer A, B
//!  read C ---------+-------- round 2 -- ...
//! ```
//!
//! `read_index` describes how the leader confirms a round.
//!
//! `raft` drops a round silently if there is no leader, if the leader has not committed an entry of
//! its term, or if a message is lost. So this member begins another round if it gets no answer. That
//! needs a new context, because the leader ignores a context that it has seen. No round is given up:
//! an answer confirms its own round and all earlier ones, however late it is.

use crate::replica::effects::Token;
use crate::replica::requests::batcher::Batcher;
use std::collections::VecDeque;
use std::time::Duration;

/// This many concurrent rounds need no pause between them. With two, a read that arrives just after
/// the start of a round does not have to wait for its end.
const ROUNDS_AT_ONCE: usize = 2;

/// Further rounds are spread over the round trip, so that a read waits for a small part of it.
const ROUNDS_PER_TRIP: u32 = 16;

/// Maximum time that a read waits for others to share its round. Applies only if more than
/// [`FEW_READS`] were recently in flight: then processing rounds limits the throughput, and larger
/// rounds are faster for all reads.
const READ_MAX_WAIT: Duration = Duration::from_millis(1);

/// With at most this many concurrent reads, each round starts at once.
const FEW_READS: usize = 16;

/// Ticks without an answer after which another round begins.
const RETRY_TICKS: u32 = 2;

#[derive(Debug)]
struct Waiting {
    token: Token,
    /// The number of clients that share this read.
    clients: usize,
    deadline: Duration,
}

fn clients(reads: &[Waiting]) -> usize {
    reads.iter().map(|read| read.clients).sum()
}

#[derive(Debug)]
struct Round {
    sequence: u64,
    started: Duration,
    readers: Vec<Waiting>,
}

/// The unanswered reads of one member.
#[derive(Debug)]
pub(crate) struct Reads {
    session: u64,
    tick: Duration,
    next_sequence: u64,
    /// When the last round began.
    last_begun: Duration,
    /// When to begin another round for the reads of the open ones.
    retry_at: Duration,
    waiting: Vec<Waiting>,
    batcher: Batcher,
    rounds: VecDeque<Round>,
    /// Reads of confirmed rounds, with the index that must be applied first.
    confirmed: Vec<(u64, Vec<Waiting>)>,
}

impl Reads {
    pub(crate) fn new(session: u64, tick: Duration) -> Self {
        Self {
            session,
            tick,
            next_sequence: 0,
            last_begun: Duration::ZERO,
            retry_at: Duration::ZERO,
            waiting: Vec::new(),
            batcher: Batcher::default(),
            rounds: VecDeque::new(),
            confirmed: Vec::new(),
        }
    }

    pub(crate) fn add(&mut self, token: Token, clients: usize, now: Duration, timeout: Duration) {
        let max_wait = if self.batcher.recent_peak() > FEW_READS { READ_MAX_WAIT } else { Duration::ZERO };
        self.batcher.add(max_wait, now);
        let deadline = now + timeout;
        self.waiting.push(Waiting { token, clients, deadline });
    }

    pub(crate) fn len(&self) -> usize {
        self.groups().map(Vec::len).sum()
    }

    /// The confirmed reads, those of each open round, and those that wait for a round.
    fn groups(&self) -> impl Iterator<Item = &Vec<Waiting>> {
        let confirmed = self.confirmed.iter().map(|(_, readers)| readers);
        confirmed.chain(self.rounds.iter().map(|round| &round.readers)).chain([&self.waiting])
    }

    /// The earliest deadline of all reads.
    pub(crate) fn first_deadline(&self) -> Option<Duration> {
        self.groups().filter_map(|readers| Some(readers.first()?.deadline)).min()
    }

    /// The earliest time for the next round.
    fn pause_end(&self) -> Duration {
        if self.rounds.len() < ROUNDS_AT_ONCE {
            return Duration::ZERO;
        }
        let round_trip = self.last_begun.saturating_sub(self.rounds[0].started);
        self.last_begun + (round_trip / ROUNDS_PER_TRIP).max(READ_MAX_WAIT)
    }

    /// Starts a round if reads are due, or if the open rounds may be lost. Returns its context.
    pub(crate) fn begin(&mut self, now: Duration) -> Option<Vec<u8>> {
        let is_due = !self.waiting.is_empty()
            && now >= self.pause_end()
            && self.batcher.is_due(clients(&self.waiting), now);
        let is_retry = !self.rounds.is_empty() && now >= self.retry_at;
        if !is_due && !is_retry {
            return None;
        }
        self.batcher.on_sent(self.groups().map(|reads| clients(reads)).sum());
        let sequence = self.next_sequence;
        self.next_sequence += 1;
        self.last_begun = now;
        self.retry_at = now + self.tick * RETRY_TICKS;
        let readers = std::mem::take(&mut self.waiting);
        if !readers.is_empty() {
            self.rounds.push_back(Round { sequence, started: now, readers });
        }
        let mut context = Vec::with_capacity(16);
        context.extend_from_slice(&self.session.to_be_bytes());
        context.extend_from_slice(&sequence.to_be_bytes());
        Some(context)
    }

    /// Returns the number of additional reads that should start the next round.
    pub(crate) fn wake_threshold(&self) -> usize {
        match self.waiting.len() {
            0 => 1,
            _ if self.rounds.len() >= ROUNDS_AT_ONCE => usize::MAX,
            _ => self.batcher.recent_peak().saturating_sub(clients(&self.waiting)).max(1),
        }
    }

    /// Records that the leader confirmed a round at `index`. The reads of earlier rounds
    /// arrived before it began, so it confirms them too.
    pub(crate) fn confirm(&mut self, context: &[u8], index: u64) {
        let Some((session, sequence)) = parse(context) else { return };
        if session != self.session || sequence >= self.next_sequence {
            return;
        }
        let count = self.rounds.partition_point(|round| round.sequence <= sequence);
        for round in self.rounds.drain(..count) {
            self.confirmed.push((index, round.readers));
        }
    }

    /// Calls `ready` for each read that can be answered from the state at `applied`.
    pub(crate) fn take_ready(&mut self, applied: u64, mut ready: impl FnMut(Token)) {
        self.confirmed.retain_mut(|(index, readers)| {
            if *index > applied {
                return true;
            }
            for reader in readers.drain(..) {
                ready(reader.token);
            }
            false
        });
    }

    /// Asks again at once, because the leader or the connection to it has changed.
    pub(crate) fn restart(&mut self) {
        self.retry_at = Duration::ZERO;
    }

    /// Fails all reads.
    pub(crate) fn drain(&mut self, failed: impl FnMut(Token)) {
        self.tick(Duration::MAX, failed);
    }

    /// Fails reads that timed out.
    pub(crate) fn tick(&mut self, now: Duration, mut failed: impl FnMut(Token)) {
        let mut sweep = |readers: &mut Vec<Waiting>| {
            readers.retain(|reader| {
                let alive = reader.deadline > now;
                if !alive {
                    failed(reader.token);
                }
                alive
            });
        };
        sweep(&mut self.waiting);
        for round in &mut self.rounds {
            sweep(&mut round.readers);
        }
        for (_, readers) in &mut self.confirmed {
            sweep(readers);
        }
        self.rounds.retain(|round| !round.readers.is_empty());
        self.confirmed.retain(|(_, readers)| !readers.is_empty());
    }

    /// Returns when the next round must begin.
    pub(crate) fn wake_at(&self, has_leader: bool) -> Option<Duration> {
        if !has_leader {
            return None;
        }
        let due = if self.waiting.is_empty() { None } else { self.batcher.wake_at() };
        let retry = (!self.rounds.is_empty()).then_some(self.retry_at);
        due.map(|due| due.max(self.pause_end())).into_iter().chain(retry).min()
    }
}

fn parse(context: &[u8]) -> Option<(u64, u64)> {
    let (session, sequence) = context.split_first_chunk::<8>()?;
    Some((u64::from_be_bytes(*session), u64::from_be_bytes(sequence.try_into().ok()?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn ready(reads: &mut Reads, applied: u64) -> Vec<u64> {
        let mut tokens = Vec::new();
        reads.take_ready(applied, |t| tokens.push(t.0));
        tokens
    }

    #[test]
    fn a_round_serves_all_waiting_reads_after_its_index_is_applied() {
        let mut reads = Reads::new(9, MS * 100);
        reads.add(Token(1), 1, Duration::ZERO, MS * 7000);
        reads.add(Token(2), 1, Duration::ZERO, MS * 7000);
        let context = reads.begin(MS).unwrap();
        reads.add(Token(3), 1, Duration::ZERO, MS * 7000);
        reads.confirm(&context, 10);
        assert_eq!(ready(&mut reads, 9), Vec::<u64>::new());
        assert_eq!(ready(&mut reads, 10), vec![1, 2]);
        assert!(reads.begin(MS).is_some(), "the third read arrived later and needs a new round");
        assert_eq!(reads.len(), 1);
    }

    #[test]
    fn only_the_context_of_a_round_that_has_begun_confirms_reads() {
        let mut reads = Reads::new(9, MS * 100);
        reads.add(Token(1), 1, Duration::ZERO, MS * 7000);
        let context = reads.begin(MS).unwrap();
        // The session comes first, and the number of the round last.
        for changed in [0, context.len() - 1] {
            let mut other = context.clone();
            other[changed] += 1;
            reads.confirm(&other, 10);
        }
        reads.confirm(&context[..context.len() - 1], 10);
        assert_eq!(ready(&mut reads, 10), Vec::<u64>::new());
        reads.confirm(&context, 10);
        assert_eq!(ready(&mut reads, 10), vec![1]);
    }

    #[test]
    fn a_shared_read_counts_with_all_its_clients() {
        let mut reads = Reads::new(9, MS * 100);
        reads.add(Token(1), 100, MS, MS * 7000);
        let context = reads.begin(MS).unwrap();
        reads.confirm(&context, 1);
        assert_eq!(ready(&mut reads, 1), [1]);
        reads.add(Token(2), 30, MS, MS * 7000);
        assert_eq!((reads.begin(MS), reads.wake_threshold()), (None, 70));
        reads.add(Token(3), 70, MS, MS * 7000);
        assert!(reads.begin(MS).is_some());
    }

    #[test]
    fn with_many_concurrent_reads_a_round_waits_for_more() {
        let mut reads = Reads::new(9, MS * 100);
        let many = FEW_READS as u64 + 1;
        (0..many).for_each(|token| reads.add(Token(token), 1, MS, MS * 7000));
        let context = reads.begin(MS).unwrap();
        reads.confirm(&context, 1);
        assert_eq!(ready(&mut reads, 1).len(), FEW_READS + 1);
        (1..many).for_each(|token| reads.add(Token(token), 1, MS * 2, MS * 7000));
        assert_eq!(reads.begin(MS * 2), None);
        assert_eq!((reads.wake_at(true), reads.wake_at(false)), (Some(MS * 2 + READ_MAX_WAIT), None));
        assert!(reads.begin(MS * 2 + READ_MAX_WAIT).is_some(), "one client sends no more reads");
    }

    #[test]
    fn an_answer_confirms_the_reads_before_its_round_however_late_it_is() {
        for (answered, expected) in [(0, vec![1]), (1, vec![1]), (2, vec![1, 2])] {
            let mut reads = Reads::new(9, MS * 100);
            reads.add(Token(1), 1, Duration::ZERO, MS * 7000);
            let first = reads.begin(MS).unwrap();
            assert_eq!((reads.begin(MS * 200), reads.wake_at(true)), (None, Some(MS * 201)));
            let retry = reads.begin(MS * 201).unwrap();
            assert_ne!(first, retry);
            reads.add(Token(2), 1, MS * 900, MS * 7000);
            let contexts = [first, retry, reads.begin(MS * 900).unwrap()];
            reads.confirm(&contexts[answered], 1);
            assert_eq!(ready(&mut reads, 1), expected);
        }
    }

    #[test]
    fn a_read_fails_at_its_deadline() {
        let mut reads = Reads::new(9, MS * 100);
        reads.add(Token(1), 1, Duration::ZERO, MS * 100);
        let context = reads.begin(MS).unwrap();
        let mut failed = Vec::new();
        reads.tick(MS * 300, |t| failed.push(t.0));
        assert_eq!(failed, vec![1], "its round is still open");
        reads.confirm(&context, 0);
        assert!(ready(&mut reads, 5).is_empty());
    }
}
