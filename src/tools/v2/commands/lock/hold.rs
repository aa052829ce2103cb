//! Runs a command while this process owns a key.

use crate::embed::{Client, Lease, Lost};
use crate::system::boot_time::BootTime;
use crate::text::printable;
use crate::tools::cli::failure::{Failure, SERVER_ERROR, print_stderr};
use crate::tools::cli::job::{self, HeldLock, Job, Outcome, RENEWALS_PER_TTL, options};
use crate::tools::cli::signals::Signals;
use crate::tools::v2::command::Context;
use std::convert::Infallible;
use std::ffi::OsString;
use std::time::Duration;

impl HeldLock for Lease {
    fn key(&self) -> OsString {
        Lease::key(self).into()
    }

    fn fencing_token(&self) -> u64 {
        self.created_index()
    }

    fn ttl(&self) -> Duration {
        Lease::ttl(self)
    }

    fn valid_until(&self) -> BootTime {
        Lease::valid_until(self)
    }

    async fn renew_when_due(&mut self) -> Result<(), Lost> {
        Lease::renew_when_due(self).await
    }
}

/// Runs the job until it ends or the lease is lost. Without a job, calls `print` and waits for a signal.
/// Then releases the key. Meanwhile, `rival` runs; see [`warn_of_rival`].
pub(super) async fn hold(
    context: &Context<'_>,
    mut lease: Lease,
    signals: &mut Signals,
    print: impl FnOnce(&Lease) -> Result<(), Failure>,
    rival: impl Future<Output = Infallible>,
) -> Result<(), Failure> {
    let key = printable(lease.key()).into_owned();
    let failure = |lost: Lost| Failure::error(SERVER_ERROR, format_args!("{key} was lost: {lost}"));
    lease.set_renewals_per_ttl(RENEWALS_PER_TTL);
    let held = Box::pin(async {
        if let Some(time) = options::at_least(&context.command) {
            lease.keep_at_least(time).await.map_err(failure)?;
        }
        let Some(job) = Job::new(context.job.clone(), &context.command) else {
            print(&lease)?;
            return job::keep_until_signal(&mut lease, signals).await.map_err(failure);
        };
        match job.run(&mut lease, signals).await? {
            Outcome::Exited(0) => Ok(()),
            Outcome::Exited(code) => Err(Failure::silent(code)),
            Outcome::Lost => Err(Failure::silent(SERVER_ERROR)),
        }
    });
    let outcome = tokio::select! {
        outcome = held => outcome,
        never = Box::pin(rival) => match never {},
    };
    release(&lease).await;
    outcome
}

/// Prints a warning if a v3 client takes the lock with this name too.
pub(super) async fn warn_of_rival(client: &Client, name: &str) -> Infallible {
    client
        .warn_of_v3_rival(name, |warning| print_stderr(format_args!("Warning: {}", printable(&warning))))
        .await
}

/// Deletes the key, unless another process owns it.
pub(super) async fn release(lease: &Lease) {
    if let Err(error) = lease.release().await {
        job::report_failed_release(lease.key(), &error.to_string());
    }
}
