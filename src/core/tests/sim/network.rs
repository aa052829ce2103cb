//! The simulated network. Messages can be lost, delayed, duplicated or reordered, and members can
//! be partitioned in one or both directions. A link with a `path` is only slow.

mod partition;
mod path;

use crate::bugs::Bug;
use crate::coverage::Coverage;
use crate::options::Options;
use bytes::Bytes;
use partition::Shape;
use path::{Passage, Path};
use quorate_core::proto::command::{Batch, request::Body};
use quorate_core::proto::peer::Report;
use quorate_core::replica::{Outgoing, State};
use raft::eraftpb::Message;
use rand::{Rng as _, RngExt as _};
use rand_chacha::ChaCha8Rng;
use std::collections::{BTreeMap, BTreeSet};

/// The content of a packet. A frame and a snapshot also name the history of their sender, see `world::histories`.
pub enum Wire {
    /// Raft messages, forwarded requests, signals, and the sender's status.
    Frame(Box<Outgoing>, Option<usize>),
    /// Raft's message, and the state.
    Snapshot(Box<Message>, Box<State>, Option<usize>),
    /// The result of a snapshot transfer, for its sender.
    SnapshotSent(bool),
    /// A connection to the sender was established.
    Connected,
    /// Messages to the sender were lost.
    Unreachable,
    /// The port of the sender refuses connections.
    PortClosed,
    /// A connection attempt.
    Hello,
    /// The receiver refuses messages of the sender.
    Refused,
    /// The same, because the sender was removed.
    Removed,
    /// A request for a report, see `Effects::ask_members`.
    ReportRequest,
    Report(Box<Report>),
    /// The same two, if the asker expects another member at this address, or none.
    UnlistedRequest,
    UnlistedReport(Box<Report>),
}

pub struct Packet {
    pub from: u64,
    pub to: u64,
    pub wire: Wire,
}

/// Maximum delay of a late message.
pub const STRAGGLER_MS: u64 = 2_000;

pub struct Network {
    /// Packets by arrival time and sequence number.
    packets: BTreeMap<(u64, u64), Packet>,
    sent: u64,
    /// Pairs of sender and receiver that are partitioned.
    cut: BTreeSet<(u64, u64)>,
    paths: BTreeMap<(u64, u64), Path>,
    loss_percent: u32,
    duplicate_percent: u32,
    straggler_percent: u32,
    delay_ms: u64,
    bug: Option<Bug>,
    /// Values of duplicated writes. The real transport does not duplicate messages.
    duplicated: BTreeSet<Bytes>,
}

impl Network {
    pub fn new(options: &Options) -> Self {
        Self {
            packets: BTreeMap::new(),
            sent: 0,
            cut: BTreeSet::new(),
            paths: BTreeMap::new(),
            loss_percent: options.loss_percent,
            duplicate_percent: options.duplicate_percent,
            straggler_percent: options.straggler_percent,
            delay_ms: options.delay_ms,
            bug: options.bug,
            duplicated: BTreeSet::new(),
        }
    }

    /// Returns false if a random fault loses the packet, or holds it back.
    pub fn send(&mut self, now: u64, packet: Packet, rng: &mut ChaCha8Rng) -> bool {
        let Packet { from, to, mut wire } = packet;
        let cut = self.cut.contains(&(from, to));
        let lost = cut || (rng.random_range(0..100) < self.loss_percent && matches!(wire, Wire::Frame(..)));
        if lost {
            let at = now + rng.random_range(1..500);
            let noticed = rng.random_range(0..20) == 0;
            if matches!(wire, Wire::Snapshot(..)) {
                self.put(at, Packet { from: to, to: from, wire: Wire::SnapshotSent(false) });
            } else if noticed {
                self.put(at, Packet { from: to, to: from, wire: Wire::Unreachable });
            }
            return false;
        }
        if let Some(path) = self.paths.get_mut(&(from, to))
            && let Wire::Frame(mut data, history) = wire
        {
            let urgent = Box::new(data.take_urgent());
            // The transport makes small frames.
            let alone = |batch| (Box::new(Outgoing { forwarded: vec![batch], ..Outgoing::default() }), false);
            let frames = std::mem::take(&mut data.forwarded).into_iter().map(alone);
            let frames = frames.chain([(data, false), (urgent, true)]).filter(|(frame, _)| !frame.is_empty());
            let timed: Vec<_> =
                frames.map(|(frame, is_urgent)| (path.send(now, &frame, is_urgent), frame)).collect();
            for (passage, frame) in timed {
                match passage {
                    Passage::ArrivesAt(at) => {
                        self.put(at, Packet { from, to, wire: Wire::Frame(frame, history) });
                    }
                    Passage::StallsUntil(at) => {
                        self.put(at, Packet { from: to, to: from, wire: Wire::Unreachable });
                        self.put(at + 1, Packet { from: to, to: from, wire: Wire::Connected });
                    }
                    Passage::Blocked => {}
                }
            }
            return true;
        }
        let straggler = rng.random_range(0..100) < self.straggler_percent;
        let at = now + rng.random_range(1..=if straggler { STRAGGLER_MS } else { self.delay_ms });
        if let Wire::Frame(frame, history) = &mut wire {
            if let Some(leader_status) =
                frame.leader_status.as_mut().filter(|_| self.bug == Some(Bug::WallClock))
            {
                leader_status.time_ms = now + from * 10_000;
            }
            if rng.random_range(0..100) < self.duplicate_percent {
                let mut copy = frame.clone();
                self.note_duplicated(&copy.forwarded);
                if self.bug == Some(Bug::DuplicatesApplied) {
                    for batch in &mut copy.forwarded {
                        batch.session ^= rng.next_u64();
                    }
                }
                let wire = Wire::Frame(copy, *history);
                let late = at + rng.random_range(0..200);
                self.put(late, Packet { from, to, wire });
            }
        }
        self.put(at, Packet { from, to, wire });
        !straggler
    }

    fn note_duplicated(&mut self, forwarded: &[Batch]) {
        let bodies = forwarded.iter().flat_map(|batch| &batch.requests).filter_map(|r| r.body.as_ref());
        self.duplicated.extend(bodies.filter_map(|body| match body {
            Body::Write(write) => Some(write.value.clone()),
            _ => None,
        }));
    }

    /// Whether a write with this value was duplicated.
    pub fn was_duplicated(&self, value: &Bytes) -> bool {
        self.duplicated.contains(value)
    }

    fn put(&mut self, at: u64, packet: Packet) {
        self.sent += 1;
        self.packets.insert((at, self.sent), packet);
    }

    pub fn next_at(&self) -> Option<u64> {
        self.packets.first_key_value().map(|((at, _), _)| *at)
    }

    /// Removes and returns the next packet that has arrived.
    pub fn next_arrived(&mut self, now: u64) -> Option<Packet> {
        let first = self.packets.first_entry().filter(|first| first.key().0 <= now)?;
        Some(first.remove())
    }

    /// Delivers a packet at a given time, without faults.
    pub fn deliver_at(&mut self, packet: Packet, until: u64) {
        self.put(until, packet);
    }

    /// Drops the packets of a machine that lost power.
    pub fn drop_packets_of(&mut self, member: u64) {
        self.packets
            .retain(|_, p| p.from != member || matches!(p.wire, Wire::SnapshotSent(_) | Wire::Unreachable));
    }

    pub fn path(&mut self, from: u64, to: u64) -> &mut Path {
        self.paths.entry((from, to)).or_default()
    }

    /// Cuts one direction of a link.
    pub fn cut(&mut self, from: u64, to: u64) {
        self.cut.insert((from, to));
    }

    pub fn is_cut(&self, from: u64, to: u64) -> bool {
        self.cut.contains(&(from, to))
    }

    /// Draws a new partition. Members that are no longer partitioned connect again.
    pub fn partition(&mut self, now: u64, members: &[u64], rng: &mut ChaCha8Rng, coverage: &mut Coverage) {
        let (shape, name) = Shape::draw(rng);
        coverage.note(name);
        let cut = shape.cut(members, rng);
        self.set_partition(now, cut, rng);
    }

    /// Ends all faults, except that a member cannot send to another one if `apart` returns true for
    /// them and one of them is not in `core`.
    pub fn heal_among(
        &mut self,
        now: u64,
        core: &BTreeSet<u64>,
        apart: impl Fn(u64, u64) -> bool,
        members: &[u64],
        rng: &mut ChaCha8Rng,
    ) {
        self.end_faults();
        let mut cut = BTreeSet::new();
        for a in members {
            for b in members.iter().filter(|b| *b != a) {
                if !(core.contains(a) && core.contains(b)) && apart(*a, *b) {
                    cut.insert((*a, *b));
                }
            }
        }
        self.set_partition(now, cut, rng);
    }

    /// Ends all faults.
    pub fn heal(&mut self, now: u64, rng: &mut ChaCha8Rng) {
        self.end_faults();
        self.reconnect(now, rng);
    }

    /// Ends the present partition.
    pub fn reconnect(&mut self, now: u64, rng: &mut ChaCha8Rng) {
        self.set_partition(now, BTreeSet::new(), rng);
    }

    fn end_faults(&mut self) {
        (self.loss_percent, self.duplicate_percent, self.straggler_percent) = (0, 0, 0);
        self.delay_ms = self.delay_ms.min(10);
    }

    fn set_partition(&mut self, now: u64, cut: BTreeSet<(u64, u64)>, rng: &mut ChaCha8Rng) {
        let before = std::mem::replace(&mut self.cut, cut);
        for (from, to) in before {
            if !self.cut.contains(&(from, to)) && rng.random_range(0..2) == 0 {
                let at = now + rng.random_range(1..300);
                self.put(at, Packet { from, to, wire: Wire::Connected });
            }
        }
    }
}
