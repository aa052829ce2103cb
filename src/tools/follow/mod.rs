//! `quorate follow`: runs a command with the instances below a prefix, whenever they have changed.

mod list;
mod run;

use super::cli::log::queue_stderr;
use super::cli::signals::stop_signal;
use super::connection::ConnectionArgs;
use super::lookup::Prefix;
use super::lookup::feed::{self, Certainty, log};
use super::tool::{Failure, Tool};
use crate::embed::Snapshot;
use crate::embed::v3::KeyValue;
use list::List;
use run::Failed;
use std::ffi::OsString;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::CancellationToken;

/// How long a change waits for further ones, so that a burst causes one run.
const SETTLE: Duration = Duration::from_millis(100);

/// The first and the longest pause before a failed run is repeated. It doubles after each failure.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// Run a command with the instances below a prefix: at startup, and whenever they change
#[derive(Debug, clap::Parser)]
#[command(
    name = "quorate follow",
    after_help = "The command reads the whole list from its standard input. Each line has the address of an instance, \
                  a space, and its key. Only one command runs at a time, and a failed run is retried. While the \
                  cluster cannot be reached, the last list stays in effect.\n\n\
                  Exit status: 0 after a signal, 1 the first read is refused or the command cannot be started, \
                  2 wrong arguments."
)]
pub(super) struct Args {
    /// The key prefix, such as /services/web
    prefix: Prefix,
    /// The program and its arguments
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
    /// Do not run the command with an empty list
    #[arg(long)]
    keep_last: bool,
    /// Pass a JSON array with the key, value and address of each key, even if it has no address
    #[arg(long)]
    json: bool,
    /// Stop and retry a run that takes longer than this
    #[arg(long, value_name = "TIME", default_value = "1min", value_parser = parse_timeout)]
    timeout: Duration,
    #[command(flatten)]
    connection: ConnectionArgs,
}

fn parse_timeout(text: &str) -> Result<Duration, &'static str> {
    Some(crate::text::user_input::duration(text)?)
        .filter(|time| !time.is_zero())
        .ok_or("it must be a time such as 30s")
}

/// `None` until the first keys have arrived.
type Keys = watch::Receiver<Option<(Snapshot<KeyValue>, Certainty)>>;

impl Tool for Args {
    async fn execute(self) -> Result<(), Failure> {
        queue_stderr()?;
        let client = feed::client(self.connection.client()?);
        let stopped = stop_signal()?;
        let stop = CancellationToken::new();
        let stopper = stop.clone();
        tokio::spawn(async move {
            stopped.await;
            stopper.cancel();
        });

        let (sender, keys) = watch::channel(None);
        let publish = |keys, certainty| _ = sender.send_replace(Some((keys, certainty)));
        let feed = async {
            // A user may have the right only to the keys below the prefix.
            _ = Box::pin(feed::run(&client, &self.prefix, self.prefix.keys_with_own(), log, &publish)).await;
            Box::pin(feed::run(&client, &self.prefix, self.prefix.keys(), log, &publish)).await
        };
        tokio::select! {
            Err(refusal) = feed => Err(refusal.into()),
            ended = self.run_for_changes(keys, &stop) => ended,
        }
    }
}

impl Args {
    async fn run_for_changes(&self, mut keys: Keys, stop: &CancellationToken) -> Result<(), Failure> {
        let (program, arguments) = self.command.split_first().ok_or("the command is missing")?;
        let mut seen = None;
        let Some(mut input) = stop.run_until_cancelled(self.next_input(&mut keys, &mut seen, None)).await
        else {
            return Ok(());
        };
        let (mut is_first, mut pause) = (true, PAUSE_MIN);
        loop {
            let retry_at = match run::run(program, arguments, &input, self.timeout, stop).await {
                Ok(()) => {
                    pause = PAUSE_MIN;
                    None
                }
                Err(Failed::Stopped) => return Ok(()),
                Err(failed @ Failed::Start { .. }) if is_first => return Err(failed.into()),
                Err(failed) => {
                    log(format_args!("{failed}; trying again in {} s", pause.as_secs()));
                    let retry_at = Instant::now() + pause;
                    pause = PAUSE_MAX.min(pause * 2);
                    Some(retry_at)
                }
            };
            is_first = false;

            // A new list does not wait for the end of the pause, because it may be the remedy.
            let next = async {
                let changed = self.next_input(&mut keys, &mut seen, Some(&input));
                match retry_at {
                    Some(at) => timeout_at(at, changed).await.ok(),
                    None => Some(changed.await),
                }
            };
            match stop.run_until_cancelled(next).await {
                Some(Some(changed)) => input = changed,
                Some(None) => {}
                None => return Ok(()),
            }
        }
    }

    /// Waits for a list that differs from the `last` input. `seen` is the list whose warnings are logged.
    ///
    /// Dropping the future loses no change.
    async fn next_input(&self, keys: &mut Keys, seen: &mut Option<List>, last: Option<&str>) -> String {
        loop {
            // A clone waits, so that `keys` counts the change as seen only when the list has it.
            _ = keys.clone().changed().await;
            sleep(SETTLE).await;
            let Some((snapshot, certainty)) = keys.borrow_and_update().clone() else { continue };
            let pairs = snapshot.iter().map(|kv| (&kv.key[..], &kv.value[..]));
            let list =
                if self.json { List::json(&self.prefix, pairs) } else { List::lines(&self.prefix, pairs) };
            if certainty == Certainty::Refused || (list.is_empty && certainty == Certainty::Unconfirmed) {
                continue;
            }

            let before = seen.take().unwrap_or_default();
            list.skipped.difference(&before.skipped).for_each(log);
            let is_skipped = self.keep_last && list.is_empty;
            if is_skipped && !before.is_empty {
                log(format_args!("{} has no instances; the command does not run (--keep-last)", self.prefix));
            }
            let list = seen.insert(list);
            if !is_skipped && last != Some(&list.text) {
                return list.text.clone();
            }
        }
    }
}
