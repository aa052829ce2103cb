//! The signals that end this process or are passed on to its command.

use super::failure::Failure;
use procfs_core::FromRead as _;
use procfs_core::process::Stat;
use rustix::process::Signal;
use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// The signals that end a command while it runs no job.
const ENDING: [Signal; 6] =
    [Signal::TERM, Signal::INT, Signal::HUP, Signal::QUIT, Signal::USR1, Signal::USR2];

/// How long a process waits for the response to its write after a signal. An election takes less time.
const LAST_RESPONSE: Duration = Duration::from_secs(3);

/// Exit codes after a signal are this and its number, as in shells.
pub(crate) const SIGNALED: u8 = 128;

/// Reports a signal that arrived before the command was started.
pub(crate) fn interrupted(signal: Signal) -> Failure {
    Failure::silent(SIGNALED.saturating_add(u8::try_from(signal.as_raw()).unwrap_or(0)))
}

/// Listens for SIGTERM and SIGINT from now on. The future completes when one of them has arrived.
pub(crate) fn stop_signal() -> io::Result<impl Future<Output = ()>> {
    let (mut terminate, mut interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    })
}

/// The signals that are forwarded to a job.
pub(super) fn forwarded() -> impl Iterator<Item = Signal> {
    ENDING.into_iter().chain([Signal::ALARM, Signal::WINCH])
}

/// Tests a signal mask from `/proc`.
pub(super) fn is_in_mask(signal: Signal, mask: u64) -> bool {
    mask & (1 << (signal.as_raw() - 1)) != 0
}

pub(crate) struct Signals(Vec<(Signal, tokio::signal::unix::Signal)>);

impl Signals {
    /// From now on, the usual signals do not end the process. Ignored ones stay ignored, as under `nohup`.
    ///
    /// SIGINT is an exception, as in etcd's tool: a shell script ignores it for a background command, but
    /// may still stop that command with `kill -INT`.
    pub(crate) fn new() -> io::Result<Self> {
        let mut signals = Self::unless_ignored(ENDING.into_iter())?;
        signals.listen([Signal::INT].into_iter())?;
        Ok(signals)
    }

    /// Like [`Self::new`], but a job must inherit every ignored signal.
    pub(crate) fn for_lock(has_job: bool) -> io::Result<Self> {
        if has_job { Self::unless_ignored(ENDING.into_iter()) } else { Self::new() }
    }

    pub(super) fn unless_ignored(names: impl Iterator<Item = Signal>) -> io::Result<Self> {
        let (mut signals, ignored) =
            (Self(Vec::new()), Stat::from_file("/proc/self/stat").map_or(0, |stat| stat.sigignore));
        signals.listen(names.filter(|name| !is_in_mask(*name, ignored)))?;
        Ok(signals)
    }

    /// Listens for all signals that a job gets. This includes the ignored ones, because the job may
    /// install its own handler. A child that starts later no longer inherits them as ignored.
    pub(super) fn listen_for_job(&mut self) -> io::Result<()> {
        self.listen(forwarded())
    }

    fn listen(&mut self, names: impl Iterator<Item = Signal>) -> io::Result<()> {
        for name in names {
            if self.0.iter().all(|(known, _)| *known != name) {
                self.0.push((name, signal(SignalKind::from_raw(name.as_raw()))?));
            }
        }
        Ok(())
    }

    /// Runs an attempt to get a key. A signal cancels `give_up`, and is returned too. The attempt then has a
    /// moment to finish a running write, so that the caller can delete the key.
    pub(crate) async fn attempt<T>(
        &mut self,
        attempt: impl Future<Output = T>,
        give_up: &CancellationToken,
    ) -> Result<T, (Signal, Option<T>)> {
        let mut attempt = pin!(attempt);
        let signal = tokio::select! {
            outcome = &mut attempt => return Ok(outcome),
            signal = self.recv() => signal,
        };
        give_up.cancel();
        tokio::select! {
            outcome = timeout(LAST_RESPONSE, attempt) => Err((signal, outcome.ok())),
            _ = self.recv() => Err((signal, None)),
        }
    }

    pub(crate) async fn recv(&mut self) -> Signal {
        poll_fn(|context| {
            let ready = |(name, stream): &mut (Signal, tokio::signal::unix::Signal)| {
                stream.poll_recv(context).is_ready().then_some(*name)
            };
            self.0.iter_mut().find_map(ready).map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}
