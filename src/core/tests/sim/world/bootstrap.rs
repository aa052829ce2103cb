//! A write is acknowledged only after the cluster has its founding. Without that value, another bootstrap with the
//! same settings could overwrite the write.

use super::World;
use crate::bugs::Bug;
use crate::excuses::Excuse;
use quorate_core::replica::Reply;

impl World {
    /// Call for each reply, in every scenario and also after a split brain.
    pub(super) fn check_protection(&mut self, at: usize, reply: &Reply) {
        let is_written = matches!(
            reply,
            Reply::Write { result: Ok(_), .. }
                | Reply::WriteV3 { result: Ok(_), .. }
                | Reply::AuthChanged { applied: true, .. }
        );
        let Some(replica) = self.members[at].replica.as_ref().filter(|_| is_written) else { return };
        if !replica.state().foundings.is_empty() || self.options.black_box {
            return;
        }
        let began_with_older_binaries = self.options.upgrades || self.has_bug(Bug::FoundingsAlike);
        assert!(began_with_older_binaries, "another bootstrap could overwrite this write: {reply:?}");
        self.excuse(Excuse::OlderBootstrap);
    }
}
