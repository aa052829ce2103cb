//! Runs a command while this process owns a key.

use crate::embed::{Client, Lease, Lost};
use crate::text::printable;
use crate::tools::cli::failure::{Failure, SERVER_ERROR, print_stderr};
use crate::tools::cli::held_command::HeldCommand;
use crate::tools::cli::signals::Signals;
use std::convert::Infallible;
use std::time::{Duration, Instant};

/// Time between SIGTERM and SIGKILL if the key is gone.
const GRACE: Duration = Duration::from_secs(1);
/// Time between SIGKILL and the earliest expiry of the key.
const KILL_MARGIN: Duration = Duration::from_millis(200);

/// Runs the command until it ends or the lease is lost. Without a command, waits for a signal. Then deletes
/// the key. Meanwhile, `rival` runs; see [`warn_of_rival`].
pub(super) async fn hold(
    mut lease: Lease,
    command: &[String],
    signals: &mut Signals,
    rival: impl Future<Output = Infallible>,
) -> Result<(), Failure> {
    let held = async {
        if command.is_empty() {
            tokio::select! {
                lost = lease.keep() => Err(Failure::error(SERVER_ERROR, describe(&lease, &lost))),
                _ = signals.recv() => Ok(()),
            }
        } else {
            run(&mut lease, command, signals).await
        }
    };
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

async fn run(lease: &mut Lease, command: &[String], signals: &mut Signals) -> Result<(), Failure> {
    let mut running = HeldCommand::spawn(&[], command, lease.key(), lease.created_index())?;
    let lost = {
        let keep = lease.keep();
        tokio::pin!(keep);
        loop {
            tokio::select! {
                code = running.wait() => {
                    let code = code?;
                    return if code == 0 { Ok(()) } else { Err(Failure::silent(code)) };
                }
                signal = signals.recv() => running.forward(signal),
                lost = &mut keep => break lost,
            }
        }
    };
    print_stderr(format_args!("{}; stopping the command", describe(lease, &lost)));
    let deadline = match lost {
        Lost::Gone => Instant::now() + GRACE,
        Lost::Unreachable(_) => (lease.valid_until() - KILL_MARGIN).into(),
    };
    running.stop(deadline).await;
    Err(Failure::silent(SERVER_ERROR))
}

fn describe(lease: &Lease, lost: &Lost) -> String {
    printable(&format!("{} was lost: {lost}", lease.key())).into_owned()
}

/// Deletes the key, unless another process owns it.
pub(super) async fn release(lease: &Lease) {
    if let Err(error) = lease.release().await {
        print_stderr(printable(&format!("{} cannot be deleted, and expires soon: {error}", lease.key())));
    }
}
