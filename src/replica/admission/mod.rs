//! Refuses writes for lack of space (see `capacity`), or because some members do not support them
//! yet.

pub(crate) mod capacity;
pub(crate) mod older_members;

use crate::proto::command::Batch;
use crate::proto::command::request::Body;
use crate::proto::peer::LeaderStatus;
use crate::replica::admission::capacity::{LowSpace, is_allowed};
use crate::replica::core::Replica;
use crate::replica::failure::Failure;
use crate::replica::state::alarms::AlarmKind;
use std::time::Duration;

/// Number of election timeouts between two attempts to transfer leadership to a member with space.
const TRANSFER_RETRY_TIMEOUTS: u32 = 5;

/// Ticks before the first attempt, so that the reports of the other members can arrive.
const TRANSFER_DELAY_TICKS: u32 = 2;

impl Replica {
    /// Records whether the disk of this member is nearly full.
    pub(crate) fn set_disk_space(&mut self, low: bool) {
        self.capacity.own_disk_low = low;
        self.capacity.ticks_to_transfer = TRANSFER_DELAY_TICKS;
    }

    /// Returns why writes that need space are refused now. A follower returns what its leader
    /// reported.
    pub(crate) fn low_space(&self) -> Option<LowSpace> {
        if !self.status.leads {
            return self.capacity.leader_low_space;
        }
        let voters = &self.state.membership.voters;
        let has_space = |id: &&u64| {
            if **id == self.config.id {
                !self.capacity.own_disk_low
            } else {
                !self.capacity.low_peers.contains_key(id)
            }
        };
        let with_space = voters.iter().filter(has_space).count();
        if self.capacity.own_disk_low || with_space * 2 <= voters.len() {
            return Some(LowSpace::Disk);
        }
        let quota = self.older_members.quota_in(&self.state).unwrap_or(self.config.quota_bytes);
        (quota > 0 && self.state.store.memory_bytes() >= quota).then_some(LowSpace::Quota)
    }

    /// Like [`Self::low_space`], for the alarm. An election frees no space, so the alarm lasts until the next
    /// leader has decided. Writes wait for that decision instead.
    pub(crate) fn last_known_low_space(&self) -> Option<LowSpace> {
        let is_decided = self.clock.is_ready_leader() || self.capacity.has_leader_report;
        self.low_space().or(self.status.low_space.filter(|_| !is_decided))
    }

    /// Returns the error for a write of a local client for which there is no space.
    pub(crate) fn space_failure(&self, body: &Body) -> Option<Failure> {
        // Without the keys, an update would look like a new key. The leader checks it too.
        let low_space = self.low_space().filter(|_| self.has_keys())?;
        (!is_allowed(body, low_space, &self.state.store)).then_some(Failure::NoSpace(low_space))
    }

    /// Removes the writes of a forwarded batch for which there is no space or which an alarm
    /// refuses, and reports their numbers to `from`. If the report is lost, `from` sends them again.
    pub(crate) fn drop_refused(&mut self, now: Duration, from: u64, mut batch: Batch) -> Option<Batch> {
        let (low_space, alarm) = (self.low_space(), self.raised_alarm());
        if low_space.is_some() || alarm.is_some() {
            let (sessions, store) = (&self.state.sessions, &self.state.store);
            let mut refused = Vec::new();
            batch.requests.retain(|request| {
                let fits = request.body.as_ref().is_none_or(|body| {
                    low_space.is_none_or(|low_space| is_allowed(body, low_space, store))
                        && !alarm.is_some_and(|alarm| alarm.refuses(body))
                });
                if !fits && !sessions.has_applied(batch.session, request.number) {
                    refused.push(request.number);
                }
                fits
            });
            if !refused.is_empty() && self.clock.is_ready_leader() {
                let leader_status =
                    LeaderStatus { can_stop: self.has_quorum_without(from), ..self.leader_status(now) };
                let queued = &mut self.outgoing(from).leader_status;
                let leader_status =
                    LeaderStatus { session: batch.session, refused_requests: refused, ..leader_status };
                *queued = Some(leader_status.merge_unsent(queued.take()));
            }
        }
        (!batch.requests.is_empty()).then_some(batch)
    }

    /// Forgets the report of the previous leader.
    pub(crate) fn forget_leader_capacity(&mut self) {
        self.capacity.leader_low_space = None;
        self.capacity.has_leader_report = false;
        self.capacity.ticks_to_transfer = TRANSFER_DELAY_TICKS;
    }

    pub(crate) fn on_peer_capacity(&mut self, from: u64, leader_status: &LeaderStatus) {
        if leader_status.low_space {
            // The report is valid for an election timeout, which is the same on all members.
            self.capacity.low_peers.insert(from, self.config.election_ticks);
        } else {
            self.capacity.low_peers.remove(&from);
        }
        if from == self.status.leader && leader_status.term == self.status.term {
            self.capacity.has_leader_report = true;
            self.capacity.leader_low_space = match leader_status.refuses_writes {
                0 => None,
                2 => Some(LowSpace::Quota),
                _ => Some(LowSpace::Disk),
            };
            let alarm = AlarmKind::from_number(leader_status.raised_alarm).map(Failure::Alarm);
            if let Some(reason) = alarm.or(self.capacity.leader_low_space.map(Failure::RefusedByLeader))
                && leader_status.session == self.pending.session()
            {
                for number in &leader_status.refused_requests {
                    if let Some(token) = self.pending.refused_by_leader(*number) {
                        self.fail(token, reason);
                    }
                }
            }
        }
    }

    /// Adds the free space of this member to its status.
    pub(crate) fn report_capacity(&self, leader_status: &mut LeaderStatus) {
        leader_status.low_space = self.capacity.own_disk_low;
        leader_status.raised_alarm = self.raised_alarm().map_or(0, |alarm| alarm as i32);
        leader_status.refuses_writes = match self.low_space() {
            None => 0,
            Some(LowSpace::Disk) => 1,
            Some(LowSpace::Quota) => 2,
        };
    }

    pub(crate) fn tick_capacity(&mut self) {
        // Nobody reports during an election, and its winner needs the last reports.
        if self.status.leader != 0 {
            self.capacity.low_peers.retain(|_, ticks| {
                *ticks -= 1;
                *ticks > 0
            });
        }
        self.capacity.ticks_to_transfer = self.capacity.ticks_to_transfer.saturating_sub(1);
        let is_due = self.capacity.ticks_to_transfer == 0 && self.raw.raft.lead_transferee.is_none();
        if self.capacity.own_disk_low && is_due {
            let low_peers = self.capacity.low_peers.clone();
            if self.transfer_leadership_to(|id| !low_peers.contains_key(&id)) {
                self.capacity.ticks_to_transfer =
                    TRANSFER_RETRY_TIMEOUTS.saturating_mul(self.config.election_ticks as u32);
            }
        }
    }

    /// Returns the error for a write that the cluster may not use yet.
    pub(crate) fn version_failure(&self, body: &Body) -> Option<Failure> {
        let needed = (self.config.versions.needed_by)(body);
        (needed > self.state.usable_version()).then(|| {
            let is_supported = needed <= self.state.supported_version();
            if is_supported { Failure::UpgradeNotFinished } else { Failure::UnsupportedByMembers }
        })
    }
}
