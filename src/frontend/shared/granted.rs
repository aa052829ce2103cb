//! The locks and elections that this member has granted last.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};

/// Forgetting a grant is safe. It only costs a write if the owner asks again.
const GRANTS_MAX: usize = 1024;

/// The revisions at which the keys of the owners were created, oldest grant first.
#[derive(Default)]
pub(crate) struct Granted(Mutex<VecDeque<i64>>);

impl Granted {
    pub(crate) fn add(&self, create_revision: i64) {
        let mut grants = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if grants.len() == GRANTS_MAX {
            grants.pop_front();
        }
        grants.push_back(create_revision);
    }

    pub(crate) fn contains(&self, create_revision: i64) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).contains(&create_revision)
    }
}
