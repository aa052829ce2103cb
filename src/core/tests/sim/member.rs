//! A simulated member: its core, its disk and its clock. The disk survives a crash.

use crate::clock::Clock;
use crate::disk::{Copy, Disk};
use quorate_core::proto::command::{Operation, request::Body};
use quorate_core::proto::peer::Report;
use quorate_core::replica::{
    COMMAND_VERSION, CommandVersions, Input, LogPosition, LogRead, RaftStatus, Replica, SpaceLevel, State,
    Survivors,
};
use quorate_core::store::Store;
use raft::eraftpb::{ConfState, Message};
use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

/// A snapshot whose state is not built yet, see `world::memory`.
pub struct Arrived {
    pub message: Box<Message>,
    pub state: Box<State>,
    /// The history of the sender.
    pub sent_in: Option<usize>,
    /// The leader waits for the result of the transfer.
    pub sender_waits: bool,
    /// The status of the member when it began to build the state.
    pub begun: Option<RaftStatus>,
}

/// A member joins this history when one of these snapshots is on its disk, see `world::histories`.
pub struct Arrival {
    pub history: usize,
    pub snapshots: Vec<LogPosition>,
}

/// The binary of a member. Runs with upgrades have two, of which only the newer one supports in-order creation.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Program {
    Present,
    Older,
    Newer,
}

/// Times without another unit are in milliseconds of the simulation, and the same for all members.
pub struct Member {
    pub id: u64,
    /// `None` while the process does not run.
    pub replica: Option<Replica>,
    pub disk: Disk,
    /// The monotonic clock. `next_tick` and `wake_at` are its readings.
    pub clock: Clock,
    pub next_tick: Duration,
    pub wake_at: Option<Duration>,
    pub paused_until: u64,
    /// The work that has not paused the member yet, see `world::overload`.
    pub work_micros: u64,
    /// When each pause for its work began, and its length.
    pub work: Vec<(u64, u64)>,
    pub down_until: u64,
    pub crash_at: Option<u64>,
    /// Requests of clients that arrived while the process was paused.
    pub inputs: Vec<Input>,
    /// Reads of old log entries, and when they end.
    pub log_reads: Vec<(u64, LogRead)>,
    pub snapshots: VecDeque<Arrived>,
    /// When the first of `snapshots` is begun or finished.
    pub load_at: u64,
    pub arrival: Option<Arrival>,
    /// The entries that other histories have offered to this process.
    pub foreign_entries: BTreeSet<LogPosition>,
    /// Until then, the member takes entries only for a part of each second.
    pub holds_until: u64,
    /// The membership after the last step.
    pub membership: ConfState,
    /// Identifies the data directory.
    pub incarnation: u64,
    /// The replicated state contains this member's name and incarnation.
    pub announced: bool,
    pub announcing: bool,
    /// The free space of which the core was last informed.
    pub space_level: SpaceLevel,
    /// Members whose identity this one has verified, each with the run of its process.
    pub authenticated: BTreeSet<(u64, u64)>,
    /// The running survey of the other members: when it ends, and the reports received so far.
    pub survey: Option<(u64, Vec<(u64, Report)>)>,
    /// Surveys that only wait for silent members, in the same form.
    pub late_surveys: Vec<(u64, Vec<(u64, Report)>)>,
    /// The member was removed from the cluster, and knows it.
    pub removed: bool,
    /// The last survey contained a false report that no other member can outvote.
    pub deceived: bool,
    pub program: Program,
    /// Its settings have `-force-new-cluster`.
    pub has_flag: bool,
    /// The process restarts for `quorate recover`.
    pub must_recover: Option<Survivors>,
    /// The recoveries whose dispute a report has shown to this process, together with a proof.
    pub shown_disputes: BTreeSet<u64>,
    /// An older copy of the disk.
    pub copy: Option<Copy>,
    /// The disk was restored from `copy`, and still lacks entries that the member acknowledged.
    pub restored: bool,
    /// The process is not started, now or ever again.
    pub stopped: bool,
    /// Number of starts of the process.
    pub run: u64,
    /// Log index of the last checkpoint.
    pub checkpointed: u64,
    /// Index of the last event that watchers at this member received.
    pub notified: u64,
    /// The published state, which clients read. `None` also while the keys are dropped.
    pub view: Option<Store>,
    /// The core has processed an input since the last flush.
    pub dirty: bool,
}

impl Member {
    pub fn new(id: u64, disk: Disk, rate: u64) -> Self {
        Self {
            id,
            replica: None,
            disk,
            clock: Clock::new(rate),
            next_tick: Duration::ZERO,
            wake_at: None,
            paused_until: 0,
            work_micros: 0,
            work: vec![],
            down_until: 0,
            crash_at: None,
            inputs: vec![],
            log_reads: vec![],
            snapshots: VecDeque::new(),
            load_at: 0,
            arrival: None,
            foreign_entries: BTreeSet::new(),
            holds_until: 0,
            membership: ConfState::default(),
            incarnation: id,
            announced: false,
            announcing: false,
            space_level: SpaceLevel::Ample,
            authenticated: BTreeSet::new(),
            survey: None,
            late_surveys: vec![],
            removed: false,
            deceived: false,
            program: Program::Present,
            has_flag: false,
            must_recover: None,
            shown_disputes: BTreeSet::new(),
            copy: None,
            restored: false,
            stopped: false,
            run: 0,
            checkpointed: 0,
            notified: 0,
            view: None,
            dirty: false,
        }
    }

    /// Returns the commands that the member's program supports.
    pub fn versions(&self) -> CommandVersions {
        let needed_by = |body: &Body| match body {
            Body::Write(write) if write.operation() == Operation::CreateInOrder => COMMAND_VERSION + 1,
            other => (CommandVersions::default().needed_by)(other),
        };
        match self.program {
            Program::Present => CommandVersions::default(),
            Program::Older => CommandVersions { newest: COMMAND_VERSION, needed_by },
            Program::Newer => CommandVersions { newest: COMMAND_VERSION + 1, needed_by },
        }
    }

    pub fn is_wiped(&self) -> bool {
        self.incarnation != self.id
    }

    /// The data directory that this member knows for a member, or 0.
    pub fn incarnation_of(&self, id: u64) -> u64 {
        let info = self.replica.as_ref().and_then(|replica| replica.state().members.get(&id));
        info.map_or(0, |info| info.incarnation)
    }

    /// Whether this member accepts the data directory of another one.
    pub fn recognizes(&self, other: &Self) -> bool {
        [0, other.incarnation].contains(&self.incarnation_of(other.id))
    }

    /// Whether the state of this member contains its present data directory.
    pub fn is_recorded(&self) -> bool {
        self.incarnation_of(self.id) == self.incarnation
    }

    pub fn leads(&self) -> bool {
        self.replica.as_ref().is_some_and(|r| r.status().leads)
    }

    /// If it leads a cluster that heals itself: the peer URLs of the members that answer it.
    pub fn followers(&self) -> Option<Vec<String>> {
        let replica = self.replica.as_ref()?;
        let state = replica.state();
        let answers = |id: u64| replica.outlook().is_none_or(|outlook| outlook.silence_of(id).is_zero());
        let followers = state.members.iter().filter(|(id, _)| answers(**id));
        let searches = self.leads() && state.healing.is_some_and(|healing| healing.is_on);
        searches.then(|| followers.flat_map(|(_, info)| info.peer_urls.clone()).collect())
    }

    pub fn runs(&self, now: u64) -> bool {
        self.replica.is_some() && self.paused_until <= now
    }

    /// Returns the time of the next action of this member.
    pub fn next_at(&self) -> u64 {
        if self.replica.is_none() {
            return if self.stopped { u64::MAX } else { self.down_until };
        }
        let clock =
            [Some(self.next_tick), self.wake_at].into_iter().flatten().min().map(|at| self.clock.when(at));
        let sync = self.disk.queue.front().map(|(due, _)| *due);
        let checkpoint = self.disk.checkpointing.as_ref().map(|(due, _)| *due);
        let asked = self.survey.iter().chain(&self.late_surveys).map(|(until, _)| *until).min();
        let read = self.log_reads.iter().map(|(due, _)| *due).min();
        let load = self.snapshots.front().map(|_| self.load_at);
        let next = [clock, sync, checkpoint, asked, read, load].into_iter().flatten().min();
        let next = next.unwrap_or(u64::MAX).max(self.paused_until);
        self.crash_at.map_or(next, |crash| crash.min(next))
    }
}
