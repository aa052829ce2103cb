//! The unanswered keep-alives of one stream.
//!
//! Clients use one stream for all their leases, and etcd's client repeats each unanswered keep-alive twice a
//! second. So a backlog would feed itself. Here, a lease has at most one running renewal, and all keep-alives
//! that arrive meanwhile share the next one. They cannot share the running one: it began before they were
//! sent, so it would not give them the full TTL.
//!
//! Answers keep the order of their keep-alives, as in etcd. But a renewal can take long: that of a long lease
//! while the disks hang, or that of a revoked lease at a member that is far behind. The answers behind it
//! must not wait for long, or their client gives up leases that are alive. So the caller lets them overtake.

use std::collections::{HashMap, VecDeque};

/// Keep-alives in the order of their answers `A`.
#[derive(Debug)]
pub struct RenewalQueue<A> {
    /// The lease of each keep-alive.
    order: VecDeque<i64>,
    leases: HashMap<i64, Waiting<A>>,
    /// Number of keep-alives whose answers are ready.
    answered: usize,
}

/// The number of keep-alives of one lease, by their state.
#[derive(Debug)]
struct Waiting<A> {
    answered: usize,
    running: usize,
    next: usize,
    /// The newest answer, which is valid for earlier keep-alives too.
    answer: Option<A>,
}

impl<A> Default for RenewalQueue<A> {
    fn default() -> Self {
        Self { order: VecDeque::new(), leases: HashMap::new(), answered: 0 }
    }
}

impl<A: Clone> RenewalQueue<A> {
    /// Number of keep-alives whose answers were not taken yet.
    pub fn unanswered(&self) -> usize {
        self.order.len()
    }

    /// Adds a keep-alive. Returns whether the caller must start a renewal of this lease.
    pub fn push(&mut self, lease: i64) -> bool {
        self.order.push_back(lease);
        let waiting =
            self.leases.entry(lease).or_insert(Waiting { answered: 0, running: 0, next: 0, answer: None });
        if waiting.running > 0 {
            waiting.next += 1;
            return false;
        }
        waiting.running = 1;
        true
    }

    /// Records the end of a renewal. Returns whether the caller must start another one.
    pub fn finish(&mut self, lease: i64, answer: A) -> bool {
        let waiting = self.leases.get_mut(&lease).expect("a running renewal has a keep-alive");
        waiting.answer = Some(answer);
        waiting.answered += waiting.running;
        self.answered += waiting.running;
        waiting.running = std::mem::take(&mut waiting.next);
        waiting.running > 0
    }

    /// Takes the answer to the oldest keep-alive, if it has one.
    pub fn pop(&mut self) -> Option<A> {
        let lease = *self.order.front()?;
        let waiting = self.leases.get_mut(&lease).filter(|waiting| waiting.answered > 0)?;
        self.order.pop_front();
        waiting.answered -= 1;
        self.answered -= 1;
        if waiting.answered + waiting.running > 0 {
            return waiting.answer.clone();
        }
        self.leases.remove(&lease)?.answer
    }

    /// Whether answers are ready. If [`Self::pop`] returns none, they wait behind a running renewal.
    pub fn has_answers(&self) -> bool {
        self.answered > 0
    }

    /// Moves the keep-alives whose answers are ready before all others.
    pub fn let_answers_overtake(&mut self) {
        // The answered keep-alives of a lease are its oldest ones.
        let mut ready: HashMap<i64, usize> =
            self.leases.iter().map(|(id, waiting)| (*id, waiting.answered)).collect();
        let is_answered = |lease: &i64| {
            let left = ready.entry(*lease).or_default();
            let is_answered = *left > 0;
            *left -= usize::from(is_answered);
            is_answered
        };
        let (mut answered, mut others): (VecDeque<i64>, VecDeque<i64>) =
            self.order.drain(..).partition(is_answered);
        answered.append(&mut others);
        self.order = answered;
    }

    /// Frees the memory that a larger backlog has needed.
    pub fn shrink_to(&mut self, keep_alives: usize) {
        self.order.shrink_to(keep_alives);
        self.leases.shrink_to(keep_alives);
    }
}

#[cfg(test)]
#[test]
fn repeated_keep_alives_share_a_later_renewal_and_answers_keep_their_order() {
    let mut queue = RenewalQueue::default();
    let answers = |queue: &mut RenewalQueue<_>| std::iter::from_fn(|| queue.pop()).collect::<String>();
    assert_eq!([1, 2, 1, 1].map(|lease| queue.push(lease)), [true, true, false, false]);
    assert_eq!((queue.finish(2, 'b'), &*answers(&mut queue)), (false, ""));
    assert_eq!((queue.finish(1, 'a'), &*answers(&mut queue)), (true, "ab"));
    assert_eq!((queue.finish(1, 'c'), &*answers(&mut queue)), (false, "cc"));
    assert_eq!((queue.unanswered(), queue.leases.len()), (0, 0));
}

#[cfg(test)]
#[test]
fn answers_can_overtake_a_renewal_that_takes_long() {
    let mut queue = RenewalQueue::default();
    let answers = |queue: &mut RenewalQueue<_>| std::iter::from_fn(|| queue.pop()).collect::<String>();
    assert_eq!([1, 2, 3, 2].map(|lease| queue.push(lease)), [true, true, true, false]);
    assert_eq!((queue.finish(3, 'c'), queue.finish(2, 'b')), (false, true));
    assert_eq!((&*answers(&mut queue), queue.has_answers()), ("", true));
    queue.let_answers_overtake();
    assert_eq!((&*answers(&mut queue), queue.has_answers()), ("bc", false));
    assert_eq!((queue.finish(2, 'd'), queue.finish(1, 'a')), (false, false));
    assert_eq!((&*answers(&mut queue), queue.unanswered()), ("ad", 0));
}
