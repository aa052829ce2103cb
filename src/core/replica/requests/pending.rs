//! Unanswered writes of local clients.
//!
//! Each write has a number within the session of this member, and stays here until it is applied on
//! this member, times out, or its client gives up. When the leader changes or the connection to it breaks, all pending
//! writes are sent again, in order. A single write is sent again if the leader says that it lacks it
//! (`inquiry`). A follower holds writes back while its `window` is full, unless they are urgent.
//! `state::sessions` prevents a second copy from being applied.

use crate::proto::command::request::Body;
use crate::proto::command::{Batch, Request};
use crate::replica::effects::Token;
use crate::replica::requests::batcher::{Batcher, until_next_batch};
use crate::replica::requests::window::Window;
use crate::replica::state::sessions::WINDOW;
use crate::replica::ttl::renewals::{is_renewal_write, is_urgent, moves_deadline, renewed_lease};
use crate::store::COMMAND_BYTES_MAX;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Maximum size of all pending writes together, in bytes. They must fit into one message to the
/// leader.
const PENDING_BYTES_MAX: usize = COMMAND_BYTES_MAX;

#[derive(Debug)]
struct PendingWrite {
    token: Token,
    body: Body,
    bytes: usize,
    deadline: Duration,
    lane: LaneId,
    /// When it was sent to the present leader.
    sent: Option<Duration>,
    /// How many times the write was sent. Each copy can reach a log.
    copies: u32,
    /// How often [`Pending::take_late`] has returned this copy.
    reminders: u32,
}

impl PendingWrite {
    fn send(&mut self, number: u64, now: Duration) -> Request {
        self.sent = Some(now);
        self.reminders = 0;
        self.copies = self.copies.saturating_add(1);
        Request { number, body: Some(self.body.clone()) }
    }
}

/// The writes that share a window.
#[derive(Debug, Default)]
struct Lane {
    window: Window,
    bytes_under_way: usize,
    /// Earlier writes that wait for room in the window.
    held: BTreeSet<u64>,
}

impl Lane {
    fn has_room(&self) -> bool {
        self.window.room(self.bytes_under_way) > 0
    }

    fn clear(&mut self) {
        self.held.clear();
        self.bytes_under_way = 0;
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LaneId {
    Ordinary,
    /// Urgent writes with a value. Without a limit, they would fill the urgent connection.
    Announcements,
    /// Refreshes and keep-alives, which have no window. `backlog` limits the keep-alives.
    Renewals,
}

impl LaneId {
    fn of(body: &Body) -> Self {
        match body {
            _ if !is_urgent(body) => Self::Ordinary,
            Body::Write(write) if !write.refresh => Self::Announcements,
            _ => Self::Renewals,
        }
    }
}

/// The pending writes by number.
#[derive(Debug)]
pub(crate) struct Pending {
    session: u64,
    next_number: u64,
    writes: BTreeMap<u64, PendingWrite>,
    bytes: usize,
    /// How many of the writes are keep-alives.
    keep_alives: usize,
    /// Writes from this number on must still be sent to the current leader.
    unsent_from: u64,
    /// Earlier writes that must be sent again, because they were lost.
    to_resend: BTreeSet<u64>,
    /// By [`LaneId`].
    lanes: [Lane; 3],
    /// The lowest number that was answered since the last tick, without urgent writes.
    answered: Option<u64>,
    /// See [`Self::progress`].
    answered_in_order: u64,
    /// Whether renewals wait for each other, see `batcher`.
    groups_renewals: bool,
    batcher: Batcher,
    /// When the last entry of the leader arrived.
    entry_received: Duration,
    /// When the last batch was sent to the leader.
    last_sent: Duration,
}

impl Pending {
    pub(crate) fn new(session: u64) -> Self {
        Self {
            session,
            next_number: 0,
            writes: BTreeMap::new(),
            bytes: 0,
            keep_alives: 0,
            unsent_from: 0,
            to_resend: BTreeSet::new(),
            lanes: Default::default(),
            answered: None,
            answered_in_order: 0,
            groups_renewals: true,
            batcher: Batcher::default(),
            entry_received: Duration::ZERO,
            last_sent: Duration::ZERO,
        }
    }

    pub(crate) fn session(&self) -> u64 {
        self.session
    }

    pub(crate) fn len(&self) -> usize {
        self.writes.len()
    }

    pub(crate) fn keep_alives(&self) -> usize {
        self.keep_alives
    }

    pub(crate) fn groups_renewals(&self) -> bool {
        self.groups_renewals
    }

    pub(crate) fn set_groups_renewals(&mut self, groups: bool) {
        self.groups_renewals = groups;
    }

    /// Adds a write; returns `Err` if too many are pending.
    pub(crate) fn add(
        &mut self,
        token: Token,
        body: Body,
        now: Duration,
        timeout: Duration,
    ) -> Result<(), Token> {
        let span = self.next_number - self.floor();
        let bytes = body.encoded_len();
        let full = self.bytes + bytes > PENDING_BYTES_MAX;
        if (full && !self.writes.is_empty()) || span >= WINDOW - 1 {
            return Err(token);
        }
        self.bytes += bytes;
        self.keep_alives += usize::from(renewed_lease(&body).is_some());
        let max_wait = if self.groups_renewals && is_renewal_write(&body) {
            until_next_batch(self.entry_received, self.last_sent, now)
        } else {
            Duration::ZERO
        };
        self.batcher.add(max_wait, now);
        let deadline = now + timeout;
        let lane = LaneId::of(&body);
        let write = PendingWrite { token, body, bytes, deadline, lane, sent: None, copies: 0, reminders: 0 };
        self.writes.insert(self.next_number, write);
        self.next_number += 1;
        Ok(())
    }

    /// `period` is what a write takes without a queue. Ordinary ones may also wait for `slack`.
    pub(crate) fn tick_windows(&mut self, now: Duration, period: Option<Duration>, slack: Duration) {
        self.lanes[LaneId::Ordinary as usize].window.tick(now, period.map(|period| period + slack));
        self.lanes[LaneId::Announcements as usize].window.tick(now, period);
    }

    /// While ordinary writes are pending, returns a number that changes whenever the oldest one is answered.
    ///
    /// A later one proves nothing: after a broken connection, it can overtake a large write that never gets through.
    pub(crate) fn progress(&self) -> Option<u64> {
        self.writes.values().any(|write| write.lane == LaneId::Ordinary).then_some(self.answered_in_order)
    }

    /// Returns the lowest pending number. All writes below it were answered or failed.
    fn floor(&self) -> u64 {
        self.writes.first_key_value().map_or(self.next_number, |(number, _)| *number)
    }

    /// Returns the writes to send to the leader now: all that the window allows, or none if they can
    /// wait for more renewals.
    pub(crate) fn take_unsent(&mut self, now: Duration) -> Option<Batch> {
        let unsent = usize::try_from(self.next_number - self.unsent_from).unwrap_or(usize::MAX);
        let is_due = unsent > 0 && self.batcher.is_due(unsent, now);
        let releases = self.lanes.iter().any(|lane| !lane.held.is_empty() && lane.has_room());
        if !is_due && !releases && self.to_resend.is_empty() {
            return None;
        }

        // Lost writes count towards their window already, so they need no room.
        let mut requests = Vec::new();
        for number in std::mem::take(&mut self.to_resend) {
            requests.extend(self.writes.get_mut(&number).map(|write| write.send(number, now)));
        }

        // Held writes go before new ones, which keeps the order within a lane.
        for lane in &mut self.lanes {
            while lane.has_room()
                && let Some(number) = lane.held.pop_first()
            {
                let write = self.writes.get_mut(&number).expect("a held write is pending");
                requests.push(write.send(number, now));
                lane.bytes_under_way += write.bytes;
            }
        }
        for (number, write) in self.writes.range_mut(self.unsent_from..) {
            let lane = &mut self.lanes[write.lane as usize];
            if lane.has_room() {
                requests.push(write.send(*number, now));
                lane.bytes_under_way += write.bytes;
            } else {
                lane.held.insert(*number);
            }
        }

        self.unsent_from = self.next_number;
        self.last_sent = now;
        self.batcher.on_sent(self.writes.len());
        let floor = self.floor();
        (!requests.is_empty()).then_some(Batch { session: self.session, floor, requests, ..Batch::default() })
    }

    /// Returns the number of additional renewals that complete the batch.
    pub(crate) fn wake_threshold(&self) -> usize {
        match usize::try_from(self.next_number - self.unsent_from) {
            Ok(unsent @ 1..) => self.batcher.recent_peak().saturating_sub(unsent).max(1),
            _ => 1,
        }
    }

    /// Records that an entry of the leader arrived.
    pub(crate) fn on_entry_received(&mut self, now: Duration) {
        self.entry_received = now;
    }

    /// Makes unsent writes due now.
    pub(crate) fn flush_now(&mut self) {
        self.batcher.flush_now();
    }

    /// Returns when the unsent writes are due if no others arrive.
    pub(crate) fn wake_at(&self) -> Option<Duration> {
        if self.next_number > self.unsent_from { self.batcher.wake_at() } else { None }
    }

    /// Marks all writes as unsent, because the leader changed or the connection to it broke.
    pub(crate) fn resend_all(&mut self) {
        self.unsent_from = 0;
        self.lanes.iter_mut().for_each(Lane::clear);
        self.to_resend.clear();
        for write in self.writes.values_mut() {
            write.sent = None;
        }
        self.batcher.flush_now();
    }

    /// Returns the writes that are unanswered after `patience`, again after twice that time, and so on.
    /// The second and third copy of a write double these times too.
    pub(crate) fn take_late(&mut self, now: Duration, patience: Duration) -> Vec<Request> {
        let mut late = Vec::new();
        for (number, write) in &mut self.writes {
            let Some(sent) = write.sent else { continue };
            let doublings = write.reminders + (write.copies - 1).min(2);
            if now.saturating_sub(sent) >= patience.saturating_mul(2_u32.saturating_pow(doublings)) {
                write.reminders += 1;
                late.push(Request { number: *number, body: Some(write.body.clone()) });
            }
        }
        late
    }

    /// Sends a late write again, unless that has happened since it was late.
    pub(crate) fn resend(&mut self, number: u64) {
        if self.writes.get(&number).is_some_and(|write| write.sent.is_some() && write.reminders > 0) {
            self.to_resend.insert(number);
        }
    }

    pub(crate) fn body(&self, number: u64) -> Option<&Body> {
        self.writes.get(&number).map(|write| &write.body)
    }

    /// Removes an answered write. Returns its token if a client still waits.
    pub(crate) fn remove(&mut self, number: u64) -> Option<Token> {
        let write = self.take(number)?;
        self.lanes[write.lane as usize].window.on_completed(write.bytes);
        if write.lane == LaneId::Ordinary {
            self.answered = Some(self.answered.map_or(number, |lowest| lowest.min(number)));
            let has_overtaken = (self.writes.first_key_value())
                .is_some_and(|(oldest, other)| *oldest < number && other.lane == LaneId::Ordinary);
            self.answered_in_order += u64::from(!has_overtaken);
        }
        Some(write.token)
    }

    fn take(&mut self, number: u64) -> Option<PendingWrite> {
        let write = self.writes.remove(&number)?;
        self.bytes -= write.bytes;
        self.keep_alives -= usize::from(renewed_lease(&write.body).is_some());
        assert!(
            !self.writes.is_empty() || self.bytes == 0,
            "no write is pending, but {} bytes are",
            self.bytes
        );
        let lane = &mut self.lanes[write.lane as usize];
        if write.sent.is_some() {
            lane.bytes_under_way -= write.bytes;
        } else {
            lane.held.remove(&number);
        }
        Some(write)
    }

    /// Removes the writes with these tokens, and returns their numbers.
    pub(crate) fn abandon(&mut self, tokens: &BTreeSet<Token>) -> BTreeSet<u64> {
        let abandoned = self.writes.iter().filter(|(_, write)| tokens.contains(&write.token));
        let numbers: BTreeSet<u64> = abandoned.map(|(number, _)| *number).collect();
        for number in &numbers {
            self.take(*number);
        }
        numbers
    }

    /// Removes all writes whose number was applied.
    pub(crate) fn take_applied(&mut self, is_applied: impl Fn(u64) -> bool) -> Vec<(Token, Body)> {
        let applied: Vec<u64> = self.writes.keys().copied().filter(|number| is_applied(*number)).collect();
        applied
            .into_iter()
            .filter_map(|number| self.take(number))
            .map(|write| (write.token, write.body))
            .collect()
    }

    /// Removes a write that the leader refused, and returns its token. A write that was sent more
    /// than once stays pending, because another copy may be in a log and be committed later.
    pub(crate) fn refused_by_leader(&mut self, number: u64) -> Option<Token> {
        if self.writes.get(&number)?.copies > 1 {
            return None;
        }
        self.remove(number)
    }

    /// Fails all writes.
    pub(crate) fn drain(&mut self, mut failed: impl FnMut(Token)) {
        for write in std::mem::take(&mut self.writes).into_values() {
            failed(write.token);
        }
        self.to_resend.clear();
        self.lanes.iter_mut().for_each(Lane::clear);
        (self.bytes, self.keep_alives) = (0, 0);
    }

    /// Restarts the timeouts of the writes behind one that was answered since the last call, if they wait
    /// for a window. Otherwise, a full link would carry only writes that are about to time out.
    pub(crate) fn postpone_deadlines(&mut self, deadline: Duration, leader_is_full: bool) {
        let lane = &self.lanes[LaneId::Ordinary as usize];
        let is_full = leader_is_full || !lane.has_room() || !lane.held.is_empty();
        let Some(answered) = self.answered.take() else { return };
        if !is_full {
            return;
        }
        for (_, write) in
            self.writes.range_mut(answered..).filter(|(_, write)| write.lane == LaneId::Ordinary)
        {
            write.deadline = deadline;
        }
    }

    /// Fails writes that timed out. `failed` also receives whether the write was sent, and may
    /// still be applied. Returns the numbers of those that are now useless: a renewal still protects its key.
    pub(crate) fn tick(&mut self, now: Duration, mut failed: impl FnMut(Token, bool)) -> BTreeSet<u64> {
        let overdue = self.writes.iter().filter(|(_, write)| write.deadline <= now);
        let mut numbers: BTreeSet<u64> = overdue.map(|(number, _)| *number).collect();
        numbers.retain(|number| {
            self.take(*number).is_some_and(|write| {
                failed(write.token, write.copies > 0);
                !moves_deadline(&write.body)
            })
        });
        numbers
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::command::Write;

    const MS: Duration = Duration::from_millis(1);

    fn body() -> Body {
        Body::Write(Write::default())
    }

    fn numbers(batch: Option<Batch>) -> Vec<u64> {
        batch.map_or(vec![], |b| b.requests.iter().map(|r| r.number).collect())
    }

    #[test]
    fn a_write_still_waits_between_a_new_connection_and_its_next_copy() {
        let mut pending = Pending::new(3);
        pending.add(Token(1), body(), Duration::ZERO, MS * 7000).unwrap();
        assert_eq!(numbers(pending.take_unsent(MS)), [0]);
        pending.resend_all();
        assert_eq!(pending.progress(), Some(0));
    }

    #[test]
    fn unanswered_writes_are_sent_again_after_a_leader_change() {
        let mut pending = Pending::new(3);
        for token in 0..3 {
            pending.add(Token(token), body(), Duration::ZERO, MS * 7000).unwrap();
        }
        assert_eq!(numbers(pending.take_unsent(MS)), vec![0, 1, 2]);
        assert_eq!(numbers(pending.take_unsent(MS)), Vec::<u64>::new());
        assert_eq!(pending.remove(0), Some(Token(0)));
        assert_eq!(pending.remove(0), None);
        pending.resend_all();
        let again = pending.take_unsent(MS).unwrap();
        assert_eq!(again.floor, 1);
        assert_eq!(numbers(Some(again)), vec![1, 2]);
    }

    #[test]
    fn a_write_that_overtakes_an_older_one_is_no_progress() {
        let mut pending = Pending::new(3);
        for token in 0..3 {
            pending.add(Token(token), body(), Duration::ZERO, MS * 7000).unwrap();
        }
        pending.take_unsent(MS);
        let before = pending.progress().unwrap();
        let changes = [1, 0, 2].map(|number| {
            pending.remove(number);
            pending.progress().map(|progress| progress != before)
        });
        assert_eq!(changes, [Some(false), Some(true), None]);
    }

    #[test]
    fn a_timeout_reports_whether_the_write_was_sent() {
        let mut pending = Pending::new(3);
        pending.add(Token(0), body(), Duration::ZERO, MS * 10).unwrap();
        pending.take_unsent(MS);
        pending.add(Token(1), body(), Duration::ZERO, MS * 10).unwrap();
        let mut failed = Vec::new();
        pending.tick(MS * 10, |token, sent| failed.push((token.0, sent)));
        assert_eq!(failed, vec![(0, true), (1, false)]);
        assert_eq!(pending.len(), 0);
    }

    #[test]
    fn a_refused_write_fails_only_if_it_was_sent_once() {
        let mut pending = Pending::new(3);
        for token in 0..3 {
            pending.add(Token(token), body(), Duration::ZERO, MS * 7000).unwrap();
        }
        pending.take_unsent(MS);
        assert_eq!(pending.refused_by_leader(0), Some(Token(0)));
        assert_eq!(pending.refused_by_leader(0), None);
        pending.resend_all();
        assert_eq!(pending.refused_by_leader(1), Some(Token(1)), "marked as unsent, but sent only once");
        assert_eq!(numbers(pending.take_unsent(MS)), vec![2]);
        assert_eq!(pending.refused_by_leader(2), None, "another copy may be in a log");
        assert_eq!(pending.remove(2), Some(Token(2)), "it is still pending");
        pending.add(Token(3), body(), Duration::ZERO, MS * 7000).unwrap();
        pending.take_unsent(MS);
        pending.take_late(MS * 2, MS);
        pending.resend(3);
        pending.take_unsent(MS * 2);
        assert_eq!(pending.refused_by_leader(3), None, "sent again after a timeout");
    }

    #[test]
    fn renewals_are_sent_shortly_before_the_next_entry() {
        let renewal = || Body::Write(Write { refresh: true, ..Write::default() });
        let mut pending = Pending::new(3);
        for token in 0..8 {
            pending.add(Token(token), renewal(), MS * 50, MS * 7000).unwrap();
        }
        assert_eq!(
            pending.take_unsent(MS * 50).map(|batch| batch.requests.len()),
            Some(8),
            "no entry has arrived recently"
        );
        pending.on_entry_received(MS * 52);
        let due = MS * 52 + until_next_batch(MS * 52, MS * 50, MS * 52);
        pending.add(Token(8), renewal(), MS * 54, MS * 7000).unwrap();
        assert_eq!(pending.take_unsent(MS * 54), None);
        assert_eq!((pending.wake_at(), pending.wake_threshold()), (Some(due), 7));
        pending.add(Token(9), renewal(), MS * 55, MS * 7000).unwrap();
        assert_eq!(numbers(pending.take_unsent(due)), vec![8, 9]);
        pending.add(Token(10), renewal(), due + MS, MS * 7000).unwrap();
        pending.add(Token(11), body(), due + MS, MS * 7000).unwrap();
        assert_eq!(
            numbers(pending.take_unsent(due + MS)),
            vec![10, 11],
            "a normal write is sent at once, with the renewal"
        );
    }

    #[test]
    fn a_write_is_late_with_increasing_delay_and_sent_again_once_for_a_loss() {
        let mut pending = Pending::new(3);
        pending.add(Token(0), body(), Duration::ZERO, MS * 7000).unwrap();
        pending.take_unsent(Duration::ZERO);
        let late: Vec<_> = (0..50).filter(|ms| !pending.take_late(MS * *ms, MS * 10).is_empty()).collect();
        assert_eq!((late, pending.take_unsent(MS * 50)), (vec![10, 20, 40], None));
        for expected in [vec![0], vec![]] {
            pending.resend(0);
            assert_eq!(numbers(pending.take_unsent(MS * 50)), expected);
        }
    }

    #[test]
    fn writes_wait_for_the_window_without_timing_out_and_renewals_pass_them() {
        let mut pending = Pending::new(3);
        pending.tick_windows(MS, Some(MS), MS);
        let large = Write { value: vec![0; 1 << 20].into(), ..Write::default() };
        let renewal = Write { refresh: true, ..Write::default() };
        for (token, write) in (0..).zip([large.clone(), large.clone(), large, renewal]) {
            pending.add(Token(token), Body::Write(write), MS, MS * 10).unwrap();
        }
        assert_eq!(numbers(pending.take_unsent(MS)), vec![0, 3]);
        pending.abandon(&[Token(1)].into());
        pending.remove(3);
        assert_eq!(pending.take_unsent(MS), None);
        pending.remove(0);
        pending.postpone_deadlines(MS * 21, false);
        pending.tick(MS * 11, |_, _| panic!("the queue has moved"));
        assert_eq!(numbers(pending.take_unsent(MS * 11)), vec![2]);
        pending.tick(MS * 21, |_, _| {});
        assert_eq!((pending.len(), pending.lanes[0].bytes_under_way), (0, 0));
    }

    #[test]
    fn the_size_of_pending_writes_is_limited() {
        let mut pending = Pending::new(3);
        let large =
            || Body::Write(Write { value: vec![0; PENDING_BYTES_MAX / 2].into(), ..Write::default() });
        pending.add(Token(0), large(), Duration::ZERO, MS * 7000).unwrap();
        assert_eq!(pending.add(Token(1), large(), Duration::ZERO, MS * 7000), Err(Token(1)));
        pending.add(Token(2), body(), Duration::ZERO, MS * 7000).unwrap();
        pending.remove(0);
        pending.add(Token(3), large(), Duration::ZERO, MS * 7000).unwrap();
    }
}
