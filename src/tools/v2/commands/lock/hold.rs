//! Runs a command while this process owns a key.

#[cfg(feature = "v3")]
use crate::embed::v3_name::V3Name;
use crate::embed::{Client, Lease, Lost};
use crate::system::boot_time::BootTime;
use crate::text::printable;
use crate::tools::cli::failure::{Failure, SERVER_ERROR, print_warning};
use crate::tools::cli::job::{self, Daemons, HeldLock, Job, Outcome, RENEWALS_PER_TTL, Waiting, options};
use crate::tools::cli::log;
use crate::tools::cli::signals::Signals;
use crate::tools::v2::command::Context;
use std::ffi::OsString;
use std::time::Duration;

/// What a process has asked for.
#[cfg_attr(not(feature = "v3"), allow(dead_code))]
pub(super) struct Claim<'a> {
    pub(super) client: &'a Client,
    /// As the user has spelled it.
    pub(super) name: &'a str,
    pub(super) value: &'a str,
    pub(super) waiting: &'a Waiting,
    /// Whether all v3 clients wait for the v2 key.
    pub(super) excludes_v3: bool,
    pub(super) daemons: Daemons,
}

struct Held {
    lease: Lease,
    #[cfg(feature = "v3")]
    v3_name: Option<crate::embed::v3::Lock>,
}

impl HeldLock for Held {
    fn key(&self) -> OsString {
        self.lease.key().into()
    }

    fn fencing_token(&self) -> u64 {
        self.lease.created_index()
    }

    fn ttl(&self) -> Duration {
        self.lease.ttl()
    }

    fn valid_until(&self) -> BootTime {
        #[cfg(feature = "v3")]
        if let Some(end) = self.v3_name.as_ref().and_then(crate::embed::v3::Lock::valid_until) {
            return end.min(self.lease.valid_until());
        }
        self.lease.valid_until()
    }

    async fn renew_when_due(&mut self) -> Result<(), Lost> {
        #[cfg(feature = "v3")]
        if let Some(lock) = &self.v3_name {
            return tokio::select! {
                renewed = self.lease.renew_when_due() => renewed,
                () = lock.lost() => Err(Lost::Gone),
            };
        }
        self.lease.renew_when_due().await
    }
}

impl Held {
    /// Returns whether this process has taken a second lock.
    #[cfg(feature = "v3")]
    async fn take_v3_name(
        &mut self,
        context: &Context<'_>,
        claim: &Claim<'_>,
        signals: &mut Signals,
    ) -> Result<bool, Failure> {
        let Claim { client, name, value, waiting, .. } = *claim;
        let (name, at_least) = (V3Name { client, name, value }, options::at_least(&context.command));
        let acquired = Box::pin(super::v3_name::acquire(&name, waiting, self.lease.ttl(), at_least));
        self.v3_name = tokio::select! {
            biased;
            acquired = acquired => acquired?,
            signal = signals.recv() => return Err(crate::tools::cli::signals::interrupted(signal)),
            cause = Box::pin(self.lease.keep()) => return Err(self.failure(&cause)),
        };
        self.lease.confirm().await.map_err(|cause| self.failure(&cause))?;
        Ok(self.v3_name.is_some())
    }

    async fn run(
        &mut self,
        context: &Context<'_>,
        daemons: Daemons,
        signals: &mut Signals,
        print: impl FnOnce(&Lease) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        if let Some(time) = options::at_least(&context.command) {
            self.lease.keep_at_least(time).await.map_err(|cause| self.failure(&cause))?;
        }
        let Some(job) = Job::new(context.job.clone(), &context.command, daemons) else {
            log::queue_stdout()?;
            print(&self.lease)?;
            return job::keep_until_signal(self, signals)
                .await?
                .map_or(Ok(()), |cause| Err(self.failure(&cause)));
        };
        match job.run(self, signals).await? {
            Outcome::Exited(0) => Ok(()),
            Outcome::Exited(code) => Err(Failure::silent(code)),
            Outcome::Lost => Err(Failure::silent(SERVER_ERROR)),
        }
    }

    fn failure(&self, cause: &Lost) -> Failure {
        Failure::error(SERVER_ERROR, format_args!("{} was lost: {cause}", printable(self.lease.key())))
    }
}

/// Runs the job until it ends or the lease is lost. Without a job, calls `print` and waits for a signal.
/// Then releases the key.
pub(super) async fn hold(
    context: &Context<'_>,
    mut lease: Lease,
    claim: &Claim<'_>,
    signals: &mut Signals,
    print: impl FnOnce(&Lease) -> Result<(), Failure>,
) -> Result<(), Failure> {
    lease.set_renewals_per_ttl(RENEWALS_PER_TTL);
    let mut held = Held {
        lease,
        #[cfg(feature = "v3")]
        v3_name: None,
    };
    let outcome = Box::pin(async {
        let excludes_v3 = claim.excludes_v3;
        #[cfg(feature = "v3")]
        let excludes_v3 = excludes_v3 || held.take_v3_name(context, claim, signals).await?;
        tokio::select! {
            outcome = Box::pin(held.run(context, claim.daemons, signals, print)) => outcome,
            never = Box::pin(claim.client.warn_of_v3_rival(claim.name, |text| print_warning(&text))), if !excludes_v3 => match never {},
        }
    })
    .await;

    #[cfg(feature = "v3")]
    if let Some(lock) = held.v3_name
        && let Err(error) = lock.release().await
    {
        job::report_failed_release(claim.name, &error.to_string());
    }
    release(&held.lease).await;
    outcome
}

/// Deletes the key, unless another process owns it.
pub(super) async fn release(lease: &Lease) {
    if let Err(error) = lease.release().await {
        job::report_failed_release(lease.key(), &error.to_string());
    }
}
