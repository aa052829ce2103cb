//! The unanswered keep-alives of one stream.
//!
//! Clients use one stream for all their leases, and etcd's client repeats each unanswered keep-alive twice a
//! second. So a backlog would feed itself. Here, a lease has at most one running renewal, and all keep-alives
//! that arrive meanwhile share the next one. They cannot share the running one: it began before they were
//! sent, so it would not give them the full TTL.

use std::collections::{HashMap, VecDeque};

/// Keep-alives in the order of their arrival, which is also that of their answers `A`.
#[derive(Debug)]
pub struct RenewalQueue<A> {
    /// The lease of each keep-alive.
    order: VecDeque<i64>,
    leases: HashMap<i64, Waiting<A>>,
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
        Self { order: VecDeque::new(), leases: HashMap::new() }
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
        waiting.running = std::mem::take(&mut waiting.next);
        waiting.running > 0
    }

    /// Takes the answer to the oldest keep-alive, if it has one.
    pub fn pop(&mut self) -> Option<A> {
        let lease = *self.order.front()?;
        let waiting = self.leases.get_mut(&lease).filter(|waiting| waiting.answered > 0)?;
        self.order.pop_front();
        waiting.answered -= 1;
        if waiting.answered + waiting.running > 0 {
            return waiting.answer.clone();
        }
        self.leases.remove(&lease)?.answer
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
