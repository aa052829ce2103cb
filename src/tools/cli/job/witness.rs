//! Finds out whether a signal was sent to the tool alone, or to the job as well.
//!
//! `kill PID` reaches only the tool, which must forward the signal. But a terminal signals the whole
//! process group, and systemd the whole unit. A forwarded copy would then interrupt the job's cleanup.
//! The receiver cannot tell these cases apart, so an idle process in the same group records its signals.
//!
//! That witness is a shell and not this binary, so that `pidof` and `killall` do not take it for the
//! tool. It has the job's arguments, so that `pkill -f` does take it for the job. If the machine has no
//! shell, all signals are forwarded.

use super::channel::{Order, ToSupervisor};
use crate::tools::cli::descendants;
use crate::tools::cli::signals::{self, Signals};
use rustix::process::Signal;
use std::collections::VecDeque;
use std::convert::Infallible;
use std::ffi::OsString;
use std::pin::pin;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep_until};

/// The time that a sender gets to reach the witness. systemd signals one process after the other.
const SENDER_TIME: Duration = Duration::from_millis(250);

/// Answers each line with the signals since the previous one. A signal interrupts `read`.
const SCRIPT: &str = r#"for n in $SIGNALS; do trap "got=\"\$got $n\" hit=1" $n; done
while :; do hit=; if read line; then old=$got got=; echo $old; elif [ -z "$hit" ]; then exit; fi; done"#;

pub(super) struct Witness(Option<Child>);

impl Witness {
    /// Returns when the witness records signals.
    pub(super) async fn start(command: &[OsString]) -> Self {
        let numbers: Vec<String> = signals::forwarded().map(|signal| signal.as_raw().to_string()).collect();
        let shell = Command::new("/bin/sh")
            .args(["-c", r#"eval "$SCRIPT""#, "signal-witness"])
            .args(command)
            .env_clear()
            .env("SCRIPT", SCRIPT)
            .env("SIGNALS", numbers.join(" "))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn();
        let mut witness = Self(shell.ok());
        witness.take_signals().await;
        witness
    }

    /// Reports each signal of this process to the supervisor.
    pub(super) async fn relay(&mut self, signals: &mut Signals, supervisor: &ToSupervisor) -> Infallible {
        let mut queue: VecDeque<(Signal, Instant)> = VecDeque::new();
        loop {
            let Some(&(oldest, arrived)) = queue.front() else {
                queue.push_back((signals.recv().await, Instant::now()));
                continue;
            };
            let mut answer = pin!(async {
                sleep_until(arrived + SENDER_TIME).await;
                self.take_signals().await.unwrap_or_default()
            });
            let witnessed = loop {
                tokio::select! {
                    biased;
                    signal = signals.recv() => queue.push_back((signal, Instant::now())),
                    witnessed = &mut answer => break witnessed,
                }
            };

            if !witnessed.contains(&oldest.as_raw()) {
                queue.pop_front();
                supervisor.send(&Order::Signal { number: oldest.as_raw(), reached_group: false });
            }
            for number in witnessed {
                let before = queue.len();
                queue.retain(|(signal, _)| signal.as_raw() != number);
                if queue.len() < before {
                    supervisor.send(&Order::Signal { number, reached_group: true });
                }
            }
        }
    }

    /// Reaps the witness, because process 1 of a container may not.
    pub(super) async fn stop(self) {
        if let Some(mut shell) = self.0 {
            _ = shell.start_kill();
            _ = descendants::wait_for(&mut shell).await;
        }
    }

    async fn take_signals(&mut self) -> Option<Vec<i32>> {
        let shell = self.0.as_mut()?;
        shell.stdin.as_mut()?.write_all(b"\n").await.ok()?;
        let line = BufReader::new(shell.stdout.as_mut()?).lines().next_line().await.ok()??;
        line.split_whitespace().map(|number| number.parse().ok()).collect()
    }
}
