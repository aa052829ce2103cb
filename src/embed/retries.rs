//! Repeats the first attempt of a call that is meant to last: a registration, a campaign or a view.

use super::error::Error;
use crate::net::backoff::Backoff;
use std::mem::{Discriminant, discriminant};
use std::time::Duration;
use tokio::time::Instant;

const PAUSES: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(1));

/// Failures are logged after this time. An election or a start usually takes less.
const QUIET_TIME: Duration = Duration::from_secs(3);

pub(super) struct Retries {
    /// The name of the call, for the log.
    call: &'static str,
    pauses: Backoff,
    first_failure: Option<Instant>,
    logged: Option<Discriminant<Error>>,
}

impl Retries {
    pub(super) fn new(call: &'static str) -> Self {
        Self { call, pauses: PAUSES, first_failure: None, logged: None }
    }

    /// Returns the time until the next attempt, or the error if waiting cannot help.
    pub(super) fn pause(&mut self, error: Error) -> Result<Duration, Error> {
        if !error.is_transient() && !matches!(error, Error::NoSpace(_)) {
            return Err(error);
        }
        // The program sees no error, so the log must show a wrong endpoint or a full store.
        let kind = discriminant(&error);
        if self.first_failure.get_or_insert_with(Instant::now).elapsed() >= QUIET_TIME
            && self.logged.replace(kind) != Some(kind)
        {
            tracing::warn!("`{}` keeps trying: {error}", self.call);
        }
        Ok(self.pauses.pause())
    }
}
