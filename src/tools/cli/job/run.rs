//! The tool's side of a job: it renews the lock, and tells the supervisor how long the job may run.

use super::channel::{Deadlines, Order, ToSupervisor};
use super::foreign::ForeignChildren;
use super::leftovers::Daemons;
use super::supervisor;
use super::witness::Witness;
use crate::embed::Lost;
use crate::system::boot_time::BootTime;
use crate::text::printable;
use crate::tools::cli::descendants;
use crate::tools::cli::failure::{BAD_ARGS, Failure, print_stderr};
use crate::tools::cli::flags::Parsed;
use crate::tools::cli::log;
use crate::tools::cli::signals::Signals;
use rustix::process::Pid;
use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::time::Duration;
use tokio::process::{Child, Command};
use tokio::time::timeout;

/// A job is stopped when a third of the TTL is left. So it survives an outage of half the TTL, which
/// covers a restart of the local daemon.
pub(crate) const RENEWALS_PER_TTL: u32 = 6;

/// Time between SIGTERM and SIGKILL if the key is gone.
const GRACE: Duration = Duration::from_secs(1);
/// Time between SIGKILL and the earliest expiry of the key.
const KILL_MARGIN: Duration = Duration::from_millis(200);
/// How long the tool and the supervisor may differ in acting on the same deadline.
const SKEW: Duration = Duration::from_millis(100);

/// A lock that this process has acquired, through either API.
pub(crate) trait HeldLock {
    fn key(&self) -> OsString;

    fn fencing_token(&self) -> u64;

    fn ttl(&self) -> Duration;

    /// The key exists at least until this time, unless somebody deletes it.
    fn valid_until(&self) -> BootTime;

    /// Watches the key until the next renewal is due, and renews it.
    async fn renew_when_due(&mut self) -> Result<(), Lost>;
}

/// Holds a lock without a job. Returns why it was lost, or `None` after a signal. Fails if the queued stdout does.
pub(crate) async fn keep_until_signal(
    lock: &mut impl HeldLock,
    signals: &mut Signals,
) -> Result<Option<Lost>, Failure> {
    tokio::select! {
        lost = keep(lock, |_| {}) => Ok(Some(lost)),
        _ = signals.recv() => Ok(None),
        error = log::stdout_error() => Err(error.into()),
    }
}

pub(crate) fn report_failed_release(key: &str, error: &str) {
    print_stderr(printable(&format!("{key} cannot be deleted, and expires soon: {error}")));
}

/// Renews a lock until it is lost.
async fn keep<L: HeldLock>(lock: &mut L, renewed: impl Fn(&L)) -> Lost {
    loop {
        match Box::pin(lock.renew_when_due()).await {
            Ok(()) => renewed(lock),
            Err(lost) => return lost,
        }
    }
}

fn deadlines(lock: &impl HeldLock) -> Deadlines {
    let end = lock.valid_until();
    Deadlines { terminate: end - lock.ttl() / 3, kill: end - KILL_MARGIN }
}

pub(crate) enum Outcome {
    /// With the exit code that a shell would report.
    Exited(u8),
    /// The lock was lost. The job is stopped, and the reason is printed.
    Lost,
}

pub(crate) struct Job {
    command: Vec<OsString>,
    wait_background: Option<Duration>,
    daemons: Daemons,
    has_stdin: bool,
}

impl Job {
    /// Returns `None` if `command` is empty.
    pub(crate) fn new(command: Vec<OsString>, flags: &Parsed, daemons: Daemons) -> Option<Self> {
        let wait_background = flags.duration("wait-background");
        let daemons = if wait_background.is_some() { Daemons::Awaited } else { daemons };
        (!command.is_empty()).then_some(Self { command, wait_background, daemons, has_stdin: true })
    }

    /// Gives the command `/dev/null` instead of the tool's stdin.
    #[cfg(feature = "v3")]
    pub(crate) fn without_stdin(self) -> Self {
        Self { has_stdin: false, ..self }
    }

    /// Runs the job until it ends or the lock is lost. The caller then releases the lock.
    pub(crate) async fn run(&self, lock: &mut impl HeldLock, signals: &mut Signals) -> io::Result<Outcome> {
        descendants::keep_exit_statuses()?;
        let mut foreign = ForeignChildren::find();

        // The supervisor must inherit the ignored signals, and the witness must not.
        let (channel, far_end) = if self.has_stdin {
            ToSupervisor::open(io::stdin())
        } else {
            ToSupervisor::open(File::open("/dev/null")?)
        }?;
        let mut supervisor = self.spawn_supervisor(lock, far_end)?;
        signals.listen_for_job()?;
        let mut witness = Witness::start(&self.command).await;
        let Self { wait_background, daemons, .. } = *self;
        channel.send(&Order::Start { deadlines: deadlines(lock), wait_background, daemons });

        let supervisor_pid = supervisor.id().and_then(|id| Pid::from_raw(id.cast_signed()));
        let lost = tokio::select! {
            lost = renew_during_job(lock, &channel) => lost,
            never = witness.relay(signals, &channel) => match never {},
            never = foreign.track(supervisor_pid) => match never {},
        };
        let mut limit = BootTime::NEVER;
        if let Some(lost) = &lost {
            let (now, mut kill) = (BootTime::now(), deadlines(lock).kill);
            if matches!(lost, Lost::Gone) {
                kill = kill.min(now + GRACE);
            }
            channel.send(&Order::Reschedule(Deadlines { terminate: now, kill }));
            let key = lock.key();
            print_stderr(printable(&format!("{} was lost: {lost}; stopping the command", key.display())));
            limit = kill.max(now) + SKEW;
        }

        let status = tokio::select! {
            status = limit.limit(descendants::wait_for(&mut supervisor)) => status,
            never = foreign.track(supervisor_pid) => match never {},
        };
        let code = status.and_then(|status| status.ok()?.code());
        witness.stop().await;
        // If the supervisor was killed or stopped, the job still runs.
        if lost.is_some() || code.is_none() {
            let left = descendants::kill_all(foreign.pids()).await;
            if left > 0 {
                print_stderr(format_args!("not permitted to stop {left} processes of the command"));
            }
        }
        let code = code.and_then(|code| u8::try_from(code).ok()).unwrap_or(BAD_ARGS);
        Ok(if lost.is_some() { Outcome::Lost } else { Outcome::Exited(code) })
    }

    fn spawn_supervisor(&self, lock: &impl HeldLock, channel: OwnedFd) -> io::Result<Child> {
        crate::system::adopt_orphans()?;
        Command::new("/proc/self/exe")
            .arg0(std::env::args_os().next().unwrap_or_default())
            .arg(supervisor::NAME)
            .args(&self.command)
            .env("ETCD_LOCK_KEY", lock.key())
            .env("ETCD_LOCK_REV", lock.fencing_token().to_string())
            .stdin(channel)
            .spawn()
    }
}

/// Returns `None` if the job has ended while the lock was held.
async fn renew_during_job(lock: &mut impl HeldLock, channel: &ToSupervisor) -> Option<Lost> {
    let mut renewals = Box::pin(keep(lock, |lock| channel.send(&Order::Reschedule(deadlines(lock)))));
    let is_stopped = tokio::select! {
        biased;
        is_stopped = channel.stops_job() => is_stopped,
        lost = &mut renewals => return Some(lost),
    };
    if !is_stopped {
        return None;
    }
    // The renewal gives up at the same deadline, and knows the cause.
    Some(timeout(SKEW, renewals).await.unwrap_or_else(|_| Lost::no_response()))
}
