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

use crate::replica::requests::load::RUNNING_MIN;
use slab::Slab;
use std::collections::{HashMap, VecDeque};
use std::time::Duration;
use xxhash_rust::xxh3::xxh3_64;

/// etcd's client repeats an unanswered keep-alive after this time.
const REPEATED_AFTER: Duration = Duration::from_millis(500);

/// The pause between a renewal that `took` this long, and the one for the keep-alives that have arrived meanwhile.
///
/// After a slow renewal, these are repetitions, and the client has its answer now. Their renewal would take the time
/// from leases that still wait, also at other members. It begins while at least half of the `ttl` is left.
///
/// The pause differs for each `lease`. Otherwise, leases that were slow together would return together, and be slow again.
///
/// No lease waits for another one if the cluster has so few `leases` that all can be renewed at once.
pub fn pause_after_renewal(lease: i64, took: Duration, ttl: Duration, leases: usize) -> Duration {
    if took < REPEATED_AFTER || leases < RUNNING_MIN {
        return Duration::ZERO;
    }
    let longest = (took * 4).min((ttl / 2).saturating_sub(took));
    let percent = 50 + xxh3_64(&lease.to_le_bytes()) % 51;
    longest * percent as u32 / 100
}

/// Keep-alives in the order of their answers `A`.
#[derive(Debug)]
pub struct RenewalQueue<A> {
    /// For each keep-alive, the place of its lease. A backlog is reordered often, which must need no hashes.
    order: VecDeque<usize>,
    leases: Slab<Waiting<A>>,
    places: HashMap<i64, usize>,
    /// Number of keep-alives whose answers are ready.
    answered: usize,
}

/// The number of keep-alives of one lease, by their state.
#[derive(Debug)]
struct Waiting<A> {
    lease: i64,
    answered: usize,
    running: usize,
    next: usize,
    /// The newest answer, which is valid for earlier keep-alives too.
    answer: Option<A>,
}

impl<A> Default for RenewalQueue<A> {
    fn default() -> Self {
        Self { order: VecDeque::new(), leases: Slab::new(), places: HashMap::new(), answered: 0 }
    }
}

impl<A: Clone> RenewalQueue<A> {
    /// Number of keep-alives whose answers were not taken yet.
    pub fn unanswered(&self) -> usize {
        self.order.len()
    }

    /// Adds a keep-alive. Returns whether the caller must start a renewal of this lease.
    pub fn push(&mut self, lease: i64) -> bool {
        let add = || self.leases.insert(Waiting { lease, answered: 0, running: 0, next: 0, answer: None });
        let place = *self.places.entry(lease).or_insert_with(add);
        self.order.push_back(place);
        let waiting = &mut self.leases[place];
        if waiting.running > 0 {
            waiting.next += 1;
            return false;
        }
        waiting.running = 1;
        true
    }

    /// Records the end of a renewal. Returns whether the caller must start another one.
    pub fn finish(&mut self, lease: i64, answer: A) -> bool {
        let waiting = &mut self.leases[*self.places.get(&lease).expect("a running renewal has a keep-alive")];
        waiting.answer = Some(answer);
        waiting.answered += waiting.running;
        self.answered += waiting.running;
        waiting.running = std::mem::take(&mut waiting.next);
        waiting.running > 0
    }

    /// Takes the answer to the oldest keep-alive, if it has one.
    pub fn pop(&mut self) -> Option<A> {
        let place = *self.order.front()?;
        let waiting = self.leases.get_mut(place).filter(|waiting| waiting.answered > 0)?;
        self.order.pop_front();
        waiting.answered -= 1;
        self.answered -= 1;
        if waiting.answered + waiting.running > 0 {
            return waiting.answer.clone();
        }
        self.places.remove(&waiting.lease);
        self.leases.remove(place).answer
    }

    /// Whether answers are ready. If [`Self::pop`] returns none, they wait behind a running renewal.
    pub fn has_answers(&self) -> bool {
        self.answered > 0
    }

    /// Moves the keep-alives whose answers are ready before all others.
    pub fn let_answers_overtake(&mut self) {
        // The answered keep-alives of a lease are its oldest ones.
        let mut ready = vec![0; self.leases.capacity()];
        for (place, waiting) in &self.leases {
            ready[place] = waiting.answered;
        }
        let mut answered = Vec::with_capacity(self.answered);
        self.order.retain(|&place| {
            let is_answered = ready[place] > 0;
            if is_answered {
                ready[place] -= 1;
                answered.push(place);
            }
            !is_answered
        });
        answered.into_iter().rev().for_each(|place| self.order.push_front(place));
    }

    /// Frees the memory that a larger backlog has needed.
    pub fn shrink_to(&mut self, keep_alives: usize) {
        self.order.shrink_to(keep_alives);
        self.places.shrink_to(keep_alives);
        if self.leases.capacity() > 2 * keep_alives {
            let mut old = std::mem::replace(&mut self.leases, Slab::with_capacity(keep_alives));
            let mut moved = vec![0; old.capacity()];
            for place in self.places.values_mut() {
                moved[*place] = self.leases.insert(old.remove(*place));
                *place = moved[*place];
            }
            self.order.iter_mut().for_each(|place| *place = moved[*place]);
        }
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

#[cfg(test)]
#[test]
fn a_queue_that_shrinks_keeps_its_keep_alives() {
    let mut queue = RenewalQueue::default();
    (0..100).chain([99]).for_each(|lease| _ = queue.push(lease));
    for lease in 0..98 {
        queue.finish(lease, lease);
        assert_eq!(queue.pop(), Some(lease));
    }
    queue.shrink_to(4);
    assert_eq!(queue.leases.capacity(), 4);
    assert_eq!([99, 98, 99].map(|lease| queue.finish(lease, lease)), [true, false, false]);
    assert_eq!(std::iter::from_fn(|| queue.pop()).collect::<Vec<_>>(), [98, 99, 99]);
}

#[cfg(test)]
#[test]
fn only_a_slow_renewal_is_followed_by_a_pause_which_ends_within_half_of_the_ttl() {
    let cases =
        [(499, 10, 0), (500, 10, 2_000), (2_000, 10, 3_000), (6_000, 10, 0), (600, 2, 400), (600, 0, 0)];
    for (took_ms, ttl, longest_ms) in cases {
        let (took, ttl) = (Duration::from_millis(took_ms), Duration::from_secs(ttl));
        let pauses = (0..1_000).map(|lease| pause_after_renewal(lease, took, ttl, RUNNING_MIN).as_millis());
        let range = (pauses.clone().min(), pauses.max());
        assert_eq!(range, (Some(longest_ms / 2), Some(longest_ms)), "{took:?}, TTL {ttl:?}");
    }
}

#[cfg(test)]
#[test]
fn a_few_leases_are_renewed_without_a_pause() {
    let pause = pause_after_renewal(1, Duration::from_secs(1), Duration::from_secs(600), RUNNING_MIN - 1);
    assert_eq!(pause, Duration::ZERO);
}
