//! Members that are short of memory, as `member::peers::snapshots` and `member::memory` drive them.
//!
//! Such a member builds one snapshot at a time, which takes long, and usually drops its keys first. It also
//! takes entries only for a part of each second.

use super::{TICK_MS, World};
use crate::member::Arrived;
use crate::network::{Packet, Wire};
use quorate_core::replica::{DroppedKeys, Input, Participation, Replica, State};
use raft::eraftpb::Message;
use rand::RngExt as _;
use std::time::Duration;

/// How often a busy member is asked again to drop its keys.
const DROP_RETRY_MS: u64 = 100;

/// A member that holds entries takes them for this long in each second.
const OPEN_MS: u32 = 200;

/// How long a member holds entries.
const HOLD_MS: std::ops::Range<u64> = 500..6_000;

impl World {
    /// All records of a snapshot have arrived.
    pub(super) fn queue_snapshot(
        &mut self,
        at: usize,
        message: Box<Message>,
        state: Box<State>,
        sent_in: Option<usize>,
    ) {
        // If the connection breaks, the leader sends another snapshot while this one is built.
        let sender_waits = self.healing || self.rng.random_range(0..4) > 0;
        if !sender_waits {
            self.answer_sender(at, message.from, false);
        }
        let member = &mut self.members[at];
        if member.snapshots.is_empty() {
            member.load_at = self.now;
        } else {
            self.coverage.note("snapshots that waited for another one");
        }
        member.snapshots.push_back(Arrived { message, state, sent_in, sender_waits, begun: None });
    }

    /// The process has ended, so the transfers to it fail.
    pub(super) fn forget_snapshots(&mut self, at: usize) {
        for arrived in std::mem::take(&mut self.members[at].snapshots) {
            if arrived.sender_waits {
                self.answer_sender(at, arrived.message.from, false);
            }
        }
    }

    fn answer_sender(&mut self, at: usize, to: u64, ok: bool) {
        let result = Packet { from: self.members[at].id, to, wire: Wire::SnapshotSent(ok) };
        self.network.deliver_at(result, self.now + 1);
    }

    /// Begins or finishes the oldest snapshot, if that is due.
    pub(super) fn load_snapshot(&mut self, at: usize) {
        let member = &mut self.members[at];
        let (Some(replica), Some(arrived)) = (&mut member.replica, member.snapshots.front_mut()) else {
            return;
        };
        if member.load_at > self.now {
            return;
        }
        if arrived.begun.is_some() {
            return self.finish_snapshot(at);
        }
        if self.rng.random_range(0..5) > 0 {
            member.dirty = true;
            let dropped = match member.disk.checkpointing {
                Some(_) => DroppedKeys::Busy,
                None => replica.drop_keys(&arrived.message, &arrived.state),
            };
            match dropped {
                DroppedKeys::Dropped { .. } => {
                    self.trace.note(self.now, at, "keys dropped for", &[arrived.state.applied.index]);
                    self.coverage.note("keys dropped");
                    member.view = None;
                }
                DroppedKeys::Busy => {
                    self.coverage.note("keys not dropped: busy");
                    member.load_at = self.now + DROP_RETRY_MS;
                    return;
                }
                DroppedKeys::Unneeded => {
                    self.coverage.note("keys not dropped: snapshot unneeded");
                    self.take_snapshot(at);
                    return;
                }
            }
        }
        arrived.begun = Some(replica.status());
        member.load_at = self.now + self.rng.random_range(0..self.options.load_ms);
    }

    fn take_snapshot(&mut self, at: usize) -> Arrived {
        let arrived = self.members[at].snapshots.pop_front().expect("a snapshot has arrived");
        if arrived.sender_waits {
            self.answer_sender(at, arrived.message.from, true);
        }
        arrived
    }

    fn finish_snapshot(&mut self, at: usize) {
        let arrived = self.take_snapshot(at);
        self.note_changes_without_keys(at, &arrived);
        self.receive(at, arrived.sent_in, Input::Snapshot { message: arrived.message, state: arrived.state });
        if !self.members[at].replica.as_ref().is_some_and(Replica::awaits_snapshot) {
            return;
        }
        // The driver stops the member. That is right only if the snapshot may come from another history.
        self.flush(at);
        let Some(replica) = &self.members[at].replica else { return };
        let is_foreign = replica.split().is_some() || self.may_have_forked;
        assert!(is_foreign, "member {} has dropped its keys for a snapshot that it does not use", at + 1);
        self.coverage.note("without keys: stopped because of another history");
        self.stop(at, self.now + 1_000, false);
    }

    fn note_changes_without_keys(&mut self, at: usize, arrived: &Arrived) {
        let member = &self.members[at];
        let replica = member.replica.as_ref().filter(|replica| !replica.has_keys());
        let (Some(replica), Some(begun)) = (replica, arrived.begun) else { return };
        let (status, newest) = (replica.status(), self.newest_state());
        let changes = [
            ("without keys: new term", status.term > arrived.message.term),
            ("without keys: higher commit index", status.commit > begun.commit),
            ("without keys: suspended or ended", replica.participation() != Participation::Full),
            ("without keys: sender forgotten", replica.roster().get(arrived.message.from).is_none()),
            (
                "without keys: new membership",
                newest.is_some_and(|new| new.membership != arrived.state.membership),
            ),
            ("without keys: removed", newest.is_some_and(|new| new.removed.contains(&member.id))),
        ];
        for (name, _) in changes.into_iter().filter(|(_, occurred)| *occurred) {
            self.coverage.note(name);
        }
    }

    /// Call with each tick of a member.
    pub(super) fn maybe_begin_hold(&mut self, at: usize) {
        let every = self.options.hold_every_ms;
        if every > 0 && !self.healing && self.rng.random_range(0..every) < TICK_MS {
            let member = &mut self.members[at];
            member.holds_until = self.now + self.rng.random_range(HOLD_MS);
            self.coverage.note(if member.leads() {
                "entries held: leader"
            } else {
                "entries held: follower"
            });
        }
    }

    /// Call before each flush. If entries are held, returns when they are taken again, by the member's clock.
    pub(super) fn hold_entries(&mut self, at: usize) -> Option<Duration> {
        let member = &mut self.members[at];
        let now = member.clock.read(self.now);
        let holds = member.holds_until > self.now && now.subsec_millis() >= OPEN_MS;
        member.replica.as_mut()?.hold_entries(holds);
        if holds {
            self.note_delay(self.members[at].holds_until);
        }
        holds.then(|| Duration::from_secs(now.as_secs() + 1))
    }
}
