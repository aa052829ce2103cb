//! A write is acknowledged only after the cluster has its founding. Without that value, another bootstrap with the
//! same settings could overwrite the write.

use super::World;
use crate::bugs::Bug;
use crate::excuses::Excuse;
use quorate_core::proto::peer::signal::Kind;
use quorate_core::replica::{Outgoing, Reply};
use std::fmt::Debug;

impl World {
    /// Call for each reply, in every scenario and also after a split brain.
    pub(super) fn check_protection(&mut self, at: usize, reply: &Reply) {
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
                applied.ttl <= 0 || !self.invariants.confirmations.lease_of(*token).is_some_and(lacks)
            }
            _ => false,
        };
        if is_written {
            self.check_founding(at, reply);
        }
    }

    /// Call for each frame. The leader answers keep-alives for members that lag, so it must have the founding.
    pub(super) fn check_protection_of_renewals(&mut self, at: usize, frame: &Outgoing) {
        for signal in &frame.signals {
            if let Some(Kind::Renewed(renewed)) = &signal.kind {
                self.check_founding(at, renewed);
            }
        }
    }

    fn check_founding(&mut self, at: usize, answer: &dyn Debug) {
        let Some(replica) = &self.members[at].replica else { return };
        if !replica.state().foundings.is_empty() || self.options.black_box {
            return;
        }
        let began_with_older_binaries = self.options.upgrades || self.has_bug(Bug::FoundingsAlike);
        assert!(began_with_older_binaries, "another bootstrap could overwrite this write: {answer:?}");
        self.excuse(Excuse::OlderBootstrap);
    }
}
