//! Deletes the key of a registration, a leadership or a lock, also after an outage.

use super::error::Error;
use super::local::{Local, supervisor_task, until_stopped};
use crate::net::backoff::Backoff;
use futures_util::FutureExt as _;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The first and the longest pause between two attempts.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Time without a leader does not count towards a TTL, so the attempts continue for this much longer.
/// They must end at some time, because the cluster may be gone for good.
const OUTAGE_MAX: Duration = Duration::from_secs(3600);

/// Tries to release a key with this `ttl`. `attempt` must be safe to repeat, and succeed if the key is gone.
///
/// If the cluster is unavailable, this returns the error, and a task keeps trying. Otherwise, the next
/// owner would wait for the whole TTL after the outage.
pub(super) async fn release<F>(
    member: Option<Local>,
    ttl: Duration,
    attempt: impl Fn() -> F + Send + Sync + 'static,
) -> Result<(), Error>
where
    F: Future<Output = Result<(), Error>> + Send + 'static,
{
    let released = match attempt().await {
        // The member has probably failed, and the client asks another one now.
        Err(Error::MaybeApplied(_)) => attempt().await,
        released => released,
    };
    if released.as_ref().is_err_and(Error::is_transient) {
        let delays_shutdown = member.as_ref().map(|member| member.releases().subscribe());
        let retry = async move {
            let _delays_shutdown = delays_shutdown;
            let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
            loop {
                sleep(backoff.pause()).await;
                match attempt().await {
                    Err(error) if error.is_transient() => {}
                    released => return released,
                }
            }
        };
        let retry = timeout(ttl.saturating_add(OUTAGE_MAX), until_stopped(member.clone(), Box::pin(retry)));
        tokio::spawn(supervisor_task(member.as_ref(), "release", Box::pin(retry.map(drop))));
    }
    released
}
