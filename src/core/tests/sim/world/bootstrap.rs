//! A write is acknowledged only after the cluster has its founding. Without that value, another bootstrap with the
//! same settings could overwrite the write.

use super::{FIRST, World};
use crate::bugs::Bug;
use crate::options::Options;
use quorate_core::proto::peer::signal::Kind;
use quorate_core::proto::state::Founding;
use quorate_core::replica::{Outgoing, Reply, State};
use std::fmt::Debug;

/// A run with upgrades begins with data of the first command version.
pub(super) fn first_state(options: &Options, mut state: State) -> State {
    if options.upgrades {
        state.enabled_version = 1;
    }
    if options.bug == Some(Bug::FoundingsAlike) {
        state.foundings = vec![Founding { value: 1, ..Founding::default() }].into();
    }
    state
}

impl World {
    /// Call for each reply, in every scenario and also after a split brain.
    pub(super) fn check_protection(&self, at: usize, reply: &Reply) {
        let is_written = match reply {
            Reply::Write { result: Ok(_), .. } | Reply::AuthChanged { applied: true, .. } => true,
            // If this member does not have the renewed lease yet, it only passes on the leader's answer.
            Reply::WriteV3 { token, result: Ok(applied) } => {
                let lacks = |lease| {
                    self.members[at]
                        .replica
                        .as_ref()
                        .is_some_and(|it| it.state().store.lease(lease).is_none())
                };
                applied.ttl <= 0
                    || !self.invariants.raft[FIRST].confirmations.lease_of(*token).is_some_and(lacks)
            }
            _ => false,
        };
        if is_written {
            self.check_founding(at, reply);
        }
    }

    /// Call for each frame. The leader answers keep-alives for members that lag, so it must have the founding.
    pub(super) fn check_protection_of_renewals(&self, at: usize, frame: &Outgoing) {
        for signal in &frame.signals {
            if let Some(Kind::Renewed(renewed)) = &signal.kind {
                self.check_founding(at, renewed);
            }
        }
    }

    fn check_founding(&self, at: usize, answer: &dyn Debug) {
        let member = &self.members[at];
        let Some(replica) = &member.replica else { return };
        // A follower with a mixed log may have an entry of another bootstrap in the place of its leader's founding.
        let is_mixed = self.may_have_forked && member.disk.history.is_none() && member.arrival.is_none();
        let has_missed_it = is_mixed && !replica.status().leads;
        let is_protected = !replica.state().foundings.is_empty() || has_missed_it || self.options.black_box;
        assert!(is_protected, "another bootstrap could overwrite this write: {answer:?}");
    }
}
