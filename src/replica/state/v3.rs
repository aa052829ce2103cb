//! Turns the v3 API on, and applies its commands.
//!
//! v3 does not start with the entry that enables its command version: a member that was just put back
//! to the older program applies that entry too. The leader starts it with the next entry, which that
//! program rejects.

use super::{State, codec_v3};
use crate::proto::command::WriteV3;
use crate::store::v3::{Applied, Changes, Error};

/// The command version that the v3 API needs.
pub const V3_VERSION: u32 = 2;

impl State {
    /// Whether the leader must turn v3 on. A migration changes keys without revisions, so v3 is off
    /// until it has ended.
    pub(crate) fn awaits_v3(&self) -> bool {
        self.store.can_start_v3() && self.enabled_version >= V3_VERSION && !self.is_migrating()
    }

    pub(super) fn write_v3(&mut self, write: WriteV3, changes: &mut Changes) -> Result<Applied, Error> {
        let write = codec_v3::decode(write).ok_or(Error::EmptyKey)?;
        if self.auth.enabled && write.auth_revision.is_some_and(|revision| revision != self.auth.revision) {
            return Err(Error::RightsChanged);
        }
        self.store.apply_v3(self.time, &write, changes)
    }
}
