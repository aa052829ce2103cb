//! Refuses a large write that exceeds a quota before it takes room in the log, on the links and in archives.
//!
//! The write is tried on a copy of the keys. A refusal is as exact as one from the log, because it is
//! confirmed on the result of a linearizable read. Any other write is judged again when it is applied.

use super::Handle;
use crate::member::error::{BackendError, V3Error};
use crate::member::long_work::on_blocking_thread;
use crate::member::view::{Consistency, View};
use crate::store::{ClusterTime, Command, Usage, is_over_quota, v3};

/// A smaller write costs less than its trial, in bytes.
const TRIAL_BYTES_MIN: usize = 4 << 10;

/// Whether a quota has no room for a new key of this size.
fn is_nearly_full(view: &View, key: &[u8], bytes: usize) -> bool {
    view.summary.limits.quotas_of(key).any(|(prefix, limit)| {
        let used = view.store.usage(prefix);
        limit.allows(prefix, used, Usage { bytes: used.bytes + bytes as u64, keys: used.keys + 1 }).is_err()
    })
}

impl Handle {
    pub(super) fn is_worth_a_trial(&self, bytes: usize) -> bool {
        bytes >= TRIAL_BYTES_MIN && !self.summary().limits.quotas.is_empty()
    }

    pub(super) async fn try_quotas(&self, command: &Command) -> Result<(), BackendError> {
        let try_on = |view: &View| {
            let result = view.summary.limits.apply(&mut view.store.clone(), ClusterTime(0), command);
            result.err().filter(is_over_quota)
        };
        if try_on(&*self.read(Consistency::Local).await?).is_some()
            && let Some(error) = try_on(&*self.read(Consistency::Linearizable).await?)
        {
            return Err(error.into());
        }
        Ok(())
    }

    pub(super) async fn try_quotas_v3(&self, write: &v3::Write) -> Result<(), V3Error> {
        if self.try_v3_at(Consistency::Local, write).await?.is_some()
            && let Some(error) = self.try_v3_at(Consistency::Linearizable, write).await?
        {
            return Err(error.into());
        }
        Ok(())
    }

    async fn try_v3_at(
        &self,
        consistency: Consistency,
        write: &v3::Write,
    ) -> Result<Option<v3::Error>, BackendError> {
        let view = self.read(consistency).await?;
        let bytes = write.command.put_bytes();
        if !write.puts(|key| is_nearly_full(&view, key, bytes)) {
            return Ok(None);
        }
        let write = write.clone();
        // A transaction may also delete many keys.
        on_blocking_thread(move |_| {
            let changes = &mut v3::Changes::default();
            let result =
                view.summary.limits.apply_v3(&mut view.store.clone(), ClusterTime(0), &write, changes);
            result.err().filter(|error| matches!(error, v3::Error::OverQuota(_)))
        })
        .await
    }
}
