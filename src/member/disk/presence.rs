//! What a running member does when it finds its directories deleted, or covered by a mount.
//!
//! After a deletion, its memory may have the only copy of the keys. So it stays up, and acts as if its disk were full for
//! good: it acknowledges no entries, and passes on its roles. After a mount, it stops, so that it can start on that volume.

use crate::member::alarms::Alarms;
use crate::member::driver::input::DriverInput;
use crate::storage::{Anchor, StorageError};
use std::sync::Arc;
use tokio::sync::mpsc;

#[derive(Clone)]
pub(crate) struct Presence {
    pub anchors: Vec<Arc<Anchor>>,
    pub alarms: Arc<Alarms>,
    pub driver: mpsc::Sender<DriverInput>,
}

impl Presence {
    /// Whether an earlier check has found the directories gone. They never count as present again.
    pub(crate) fn was_lost(&self) -> bool {
        self.alarms.lost_directory.get().is_some()
    }

    /// Looks at the directories. Must not run on the core thread, or in a runtime.
    pub(crate) fn is_lost(&self) -> bool {
        if self.was_lost() {
            return true;
        }
        let Err(error) = self.anchors.iter().try_for_each(|anchor| anchor.check()) else { return false };
        if matches!(error, StorageError::Covered { .. }) {
            _ = self.driver.blocking_send(DriverInput::Fatal(error.to_string()));
        }
        let is_first = self.alarms.lost_directory.set(error.to_string()).is_ok();
        if is_first && matches!(error, StorageError::Gone { .. }) {
            tracing::error!(
                "{error}: this member acknowledges no more writes. Unless other members are healthy, its memory has the \
                 only copy of the keys: save them with `quorate backup --local --out FILE` before it stops"
            );
        }
        true
    }
}
