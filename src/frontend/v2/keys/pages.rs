//! Finds the state that a page of a directory shows.

use super::extensions::PageRequest;
use super::params::ReadRequest;
use crate::frontend::shared::views::{Snapshot, Snapshots, is_unchanged};
use crate::member::{BackendError, Handle, View};
use crate::store::{ErrorCode, StoreError};
use std::sync::Arc;

/// Returns the snapshot for a page: the snapshot with the requested index, or the current `view`
/// if the client reads the first page or the directory has not changed since the requested
/// index.
pub(super) async fn open(
    snapshots: &Snapshots,
    view: Arc<View>,
    member: &Handle,
    request: &ReadRequest,
    page: &PageRequest,
) -> Result<Snapshot, BackendError> {
    if let Some(snapshot) = page.at.and_then(|index| snapshots.find(index, &request.key)) {
        return Ok(snapshot);
    }
    let current = Snapshot { index: view.store.index(), only_dir: None, view, clock: member.clock() };
    match page.at {
        Some(index) if !is_unchanged(&current.view, &request.key, index).await => {
            let cause =
                format!("the state at index {index} is not kept any more, and the directory has changed");
            Err(StoreError::new(ErrorCode::EventIndexCleared, cause, current.index).into())
        }
        Some(index) if index != current.index => {
            Ok(Snapshot { index, only_dir: Some(request.key.clone()), ..current })
        }
        Some(_) | None => Ok(current),
    }
}
