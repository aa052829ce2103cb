//! Keeps a service registered while its check succeeds, with either API.
//!
//! Two loops run side by side, so that a slow check delays no renewal, and an outage no check. The first
//! one runs the `check`, and decides on the `health`. The second one makes the keys show that health:
//!
//! | health | `DIR/LEAF` | the `reason` |
//! | --- | --- | --- |
//! | up | the value | absent |
//! | down | absent | since when, and why |
//!
//! The second key is only for people. An announcer that may not write it works all the same.

mod check;
mod health;
mod reason;
mod settings;
mod v2_keys;

use super::descendants::reap_orphans;
use super::failure::{print_stderr, print_warning};
use crate::net::backoff::RenewalSchedule;
use crate::text::printable;
use crate::transfer::point::now_ms;
use health::{Health, Tally, reason_value};
pub(crate) use reason::Reason;
#[cfg(feature = "v3")]
pub(crate) use reason::ReasonKey;
use settings::Check;
pub(crate) use settings::{FLAGS, Settings, refuse_comments};
use std::future::pending;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
pub(crate) use v2_keys::{HiddenReason, V2Keys};

/// How much of the value of another writer is shown, in characters.
const VALUE_CHARS_MAX: usize = 100;

/// The shortest time between two changes of the reason, unless the TTL is shorter. An output that has a time in
/// it would otherwise fill the history and the log.
const REASON_INTERVAL: Duration = Duration::from_secs(10);

/// The requests of one API. Errors are texts for the user.
pub(crate) trait Registry {
    type Entry: Entry;

    /// Sends no request yet.
    fn entry(&self, key: &str, value: &str) -> Self::Entry;

    /// Deletes a key that any process may have written. With `value`, only if it has this value.
    async fn delete(&self, key: &str, value: Option<&str>) -> Result<(), String>;
}

/// A key that expires unless this process renews it.
pub(crate) trait Entry {
    /// Renews the key, or writes it if it is missing or has another value. Returns when to call this again.
    async fn keep(&mut self) -> Result<Instant, String>;

    /// The value of another writer, if the latest [`Self::keep`] has overwritten one. The first write replaces
    /// the value of a predecessor, which does not count.
    fn replaced(&self) -> Option<&[u8]>;

    /// Completes when the key is removed after [`Self::keep`]. Never completes if the key cannot be watched.
    async fn removed(&mut self);

    /// Deletes the key, unless another process has written it since.
    async fn release(&mut self) -> Result<(), String>;
}

/// Announces a service until it is `stopped`, and then deletes its keys.
pub(crate) async fn run<R: Registry>(
    registry: &R,
    reason: impl Reason,
    key: &str,
    value: &str,
    settings: &Settings,
    stopped: impl Future<Output = ()>,
) -> Result<(), String> {
    let (sender, health) = watch::channel(Health::Unknown);
    let (service, report) = (registry.entry(key, value), String::new());
    let announcer = Announcer { registry, key, value, settings, service, reason, report, rival: None };
    // The end of the checks closes the channel, and so ends the announcer.
    let checks = async move {
        tokio::select! {
            () = run_checks(settings, &sender) => {}
            () = stopped => {}
        }
        drop(sender);
    };
    tokio::join!(Box::pin(checks), Box::pin(announcer.follow(health))).1
}

/// Sends each change of the health. Never completes.
async fn run_checks(settings: &Settings, health: &watch::Sender<Health>) {
    let Some(Check { command, interval, timeout, failures }) = &settings.check else {
        health.send_replace(Health::Up);
        return pending().await;
    };
    let mut tally = Tally::new(*failures, REASON_INTERVAL.min(settings.ttl));
    loop {
        reap_orphans();
        let started = Instant::now();
        if let Some(changed) = tally.add(check::run(command, *timeout).await, now_ms(), Instant::now()) {
            health.send_replace(changed);
        }
        sleep(interval.saturating_sub(started.elapsed())).await;
    }
}

struct Announcer<'a, R: Registry, D: Reason> {
    registry: &'a R,
    key: &'a str,
    value: &'a str,
    settings: &'a Settings,
    service: R::Entry,
    reason: D,
    /// The last line on stderr. Only changes are printed, and not every renewal.
    report: String,
    /// The other value of the last warning.
    rival: Option<String>,
}

impl<R: Registry, D: Reason> Announcer<'_, R, D> {
    /// Runs until `health` is closed. Requests are never interrupted, because it would be unknown
    /// whether a key exists.
    async fn follow(mut self, mut health: watch::Receiver<Health>) -> Result<(), String> {
        let mut is_open = health.changed().await.is_ok();
        while is_open {
            let present = health.borrow_and_update().clone();
            is_open = match present {
                Health::Down { since_ms, reason } => self.stay_down(since_ms, reason, &mut health).await,
                _ => self.stay_up(&mut health).await,
            };
        }
        let released = self.service.release().await;
        if released.is_ok() {
            self.reason.release().await;
        }
        released
    }

    /// Keeps the key until the health changes. Returns whether the announcer goes on.
    async fn stay_up(&mut self, health: &mut watch::Receiver<Health>) -> bool {
        let mut may_have_reason = self.settings.stores_reason;
        let mut schedule = RenewalSchedule::new(self.settings.ttl);
        loop {
            let kept = self.service.keep().await;
            match &kept {
                Ok(_) => self.report("is registered"),
                Err(error) => self.report(&format!("cannot be refreshed, trying again: {error}")),
            }
            self.warn_about_rival();
            if let Ok(due) = kept
                && std::mem::take(&mut may_have_reason)
            {
                // This must not delay a renewal. The reason expires by itself.
                _ = timeout_at(due, self.reason.delete()).await;
            }

            // Another announcer of this key deletes it when it stops.
            let next = match kept {
                Ok(due) => schedule.after_success(due),
                Err(_) => schedule.after_failure(),
            };
            tokio::select! {
                biased;
                changed = health.changed() => return changed.is_ok(),
                () = sleep_until(next) => {}
                () = self.service.removed(), if kept.is_ok() => {}
            }
        }
    }

    /// Deletes the key, and keeps the reason until the health changes. Returns whether the announcer goes on.
    async fn stay_down(
        &mut self,
        since_ms: u64,
        mut reason: String,
        health: &mut watch::Receiver<Health>,
    ) -> bool {
        let mut schedule = RenewalSchedule::new(self.settings.ttl);
        while let Err(error) = self.withdraw().await {
            self.report(&format!("cannot be deleted, trying again: {error}"));
            tokio::select! {
                changed = health.changed() => return changed.is_ok(),
                () = sleep_until(schedule.after_failure()) => {}
            }
        }

        let mut has_warned = false;
        loop {
            self.report(&format!("is not registered, because the check fails: {reason}"));
            let mut next = None;
            if self.settings.stores_reason {
                next =
                    Some(self.reason.keep(&reason_value(since_ms, &reason)).await.unwrap_or_else(|error| {
                        if !std::mem::replace(&mut has_warned, true) {
                            print_warning(&error);
                        }
                        Instant::now() + self.settings.ttl / 3
                    }));
            }
            tokio::select! {
                biased;
                changed = health.changed() => match (changed, health.borrow_and_update().clone()) {
                    // The key is not withdrawn again, because a successor may have written it.
                    (Ok(()), Health::Down { since_ms: same, reason: newer }) if same == since_ms => reason = newer,
                    (changed, _) => return changed.is_ok(),
                },
                () = sleep_until(next.unwrap_or_else(Instant::now)), if next.is_some() => {}
            }
        }
    }

    /// Deletes the key of this service, also if an announcer that was killed has left it.
    async fn withdraw(&mut self) -> Result<(), String> {
        self.service.release().await?;
        self.registry.delete(self.key, Some(self.value)).await
    }

    /// Warns once for each other value, because two announcers replace each other at every renewal.
    fn warn_about_rival(&mut self) {
        let Some(value) = self.service.replaced() else { return };
        let value: String = String::from_utf8_lossy(value).chars().take(VALUE_CHARS_MAX).collect();
        if self.rival.as_ref() != Some(&value) {
            print_warning(&format!(
                "another writer has set {} to {value}, and is overwritten: give each instance a key of its own",
                self.key
            ));
            self.rival = Some(value);
        }
    }

    fn report(&mut self, text: &str) {
        if self.report != text {
            print_stderr(printable(&format!("{} {text}", self.key)));
            text.clone_into(&mut self.report);
        }
    }
}
