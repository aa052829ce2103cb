//! `lock`: runs a command while holding a lock.
//!
//! The lock is a directory with in-order keys, one for each waiting process. The oldest key has the lock.
//! Directories and keys without a TTL belong to no process, so they do not count. The directory stays when it is
//! empty, because the v2 request that deletes it would also delete a value that has taken its place.

use super::hold::{Claim, hold, release};
use super::retry::{KEY_NOT_FOUND, NOT_A_DIRECTORY, RETRY, TTL, connect, retry, ttl};
use crate::embed::{self, Lease};
use crate::net::backoff::Backoff;
use crate::store::is_clean_path;
use crate::system::boot_time::BootTime;
use crate::text::{printable, quoted};
use crate::tools::cli::failure::{BAD_ARGS, Failure, print_stderr};
use crate::tools::cli::job::options::{AT_LEAST, AT_LEAST_MARKER, BUSY_EXIT_CODE, WAIT, WAIT_BACKGROUND};
use crate::tools::cli::job::{Daemons, Waiting, holder_name};
use crate::tools::cli::signals::{SIGNALED, Signals, interrupted};
use crate::tools::cli::{log, terminal};
use crate::tools::v2::command::{Command, Context, Surplus};
use crate::v2_client::{Client, Error, GetOptions, Node, Response};
use std::cell::Cell;
use std::io::Write as _;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Time between two reads of a holder that v2 cannot watch.
const POLL: Duration = Duration::from_millis(500);

pub(in crate::tools::v2::commands) const COMMAND: Command =
    Command::new("lock", "run a command while holding a lock", "<key> [-- <command> [args...]]", |context| {
        Box::pin(run(context))
    })
    .description(
        "Waiting processes get the lock in order of arrival. Each has a key in the\n   \
         directory <key>. The lock is held until the command and all its background\n   \
         processes have exited. Its daemons then keep running.\n   \
         The tool exits with the command's exit code. If the lock cannot be refreshed,\n   \
         the processes get SIGTERM, and SIGKILL before it expires. If its key is\n   \
         deleted, they get SIGTERM, and SIGKILL a second later.\n   \
         Without a command, the lock is held until CTRL+C.\n\n   \
         The command finds the name of its key in ETCD_LOCK_KEY, and a fencing token\n   \
         in ETCD_LOCK_REV: a number that is higher for each owner.\n\n   \
         Needs Quorate or etcd 2.3 and later.",
    )
    .flags(&[TTL, WAIT, BUSY_EXIT_CODE, AT_LEAST, WAIT_BACKGROUND])
    .surplus(Surplus::JobAfter(1));

async fn run(context: &Context<'_>) -> Result<(), Failure> {
    let dir = context.key()?;
    log::queue_stderr()?;
    let mut signals = Signals::for_lock(!context.job.is_empty())?;
    let client = connect(context).await?;
    let waiting = Waiting::new(dir, &context.command).map_err(|error| Failure::error(BAD_ARGS, error))?;
    let give_up = CancellationToken::new();
    let (library, ttl) = (embed::Client::over_http(client.clone()), Duration::from_secs(ttl(context)?));
    let queue = Queue {
        client,
        library: library.clone(),
        dir,
        ttl,
        waiting,
        give_up: &give_up,
        may_have_twin: Cell::new(false),
    };

    let mut own = None;
    let acquired = signals.attempt(Box::pin(queue.wait_for_lock(&mut own)), &give_up).await;
    let acquired = acquired.unwrap_or_else(|(signal, _)| Err(interrupted(signal)));
    let Some(lease) = own else { return acquired };
    if acquired.is_ok() {
        let print = |lease: &Lease| Ok(writeln!(log::stdout(), "{}", terminal::key(lease.key()))?);
        // With a clean path, v3 clients wait in the same directory.
        let (waiting, excludes_v3) = (&queue.waiting, is_clean_path(dir.as_bytes()));
        let claim = Claim {
            client: &library,
            name: dir,
            value: &waiting.own_name(),
            waiting,
            excludes_v3,
            daemons: Daemons::LeftRunning,
        };
        Box::pin(hold(context, lease, &claim, &mut signals, print)).await
    } else {
        release(&lease).await;
        acquired
    }
}

struct Queue<'a> {
    client: Client,
    library: embed::Client,
    dir: &'a str,
    ttl: Duration,
    waiting: Waiting,
    /// Cancelled after a signal.
    give_up: &'a CancellationToken,
    /// Whether a request whose response was lost may have created another key of this process.
    may_have_twin: Cell<bool>,
}

impl Queue<'_> {
    /// Waits until the own key is the oldest one, or until `give_up`. `own` is this key, also if the future
    /// is dropped.
    async fn wait_for_lock(&self, own: &mut Option<Lease>) -> Result<(), Failure> {
        loop {
            let lease = own.insert(self.enter().await?);
            let (key, created_index) = (lease.key().to_owned(), lease.created_index());
            let has_lock = tokio::select! {
                biased;
                () = self.give_up.cancelled() => return Ok(()),
                turn = self.wait_for_turn(&key, created_index) => turn?,
                _ = lease.keep() => false,
            };
            if has_lock && lease.confirm().await.is_ok() {
                return Ok(());
            }
            *own = None;
            print_stderr(format_args!(
                "lost the place in the queue for {}, trying again",
                printable(self.dir)
            ));
        }
    }

    /// Creates a key at the end of the queue. If the response is lost, another one is created. The first key
    /// then delays the queue until it expires.
    async fn enter(&self) -> Result<Lease, Failure> {
        let mut backoff = RETRY;
        loop {
            let sent = BootTime::now();
            match self
                .client
                .create_in_order(self.dir, &self.waiting.own_name(), Some(self.ttl.as_secs()))
                .await
            {
                Ok(Response { node, .. }) => {
                    return Ok(Lease::new(self.library.clone(), node.into(), self.ttl, sent));
                }
                Err(error) if error.api_code() == Some(NOT_A_DIRECTORY) => {
                    let Failure { exit_code, stderr, .. } = error.into();
                    let advice = "A v2 lock is a directory, so it cannot share its name with a value. On all machines, use";
                    let name = quoted(printable(self.dir).as_ref());
                    return Err(Failure::plain(
                        exit_code,
                        format_args!("{stderr}{advice}: quorate ctl lock {name} -- COMMAND"),
                    ));
                }
                Err(error) => {
                    self.may_have_twin.set(true);
                    self.retry(error, self.waiting.deadline, &mut backoff).await?;
                }
            }
        }
    }

    /// Waits until no other process is ahead. Returns `false` if the own key does not exist any more.
    async fn wait_for_turn(&self, key: &str, created_index: u64) -> Result<bool, Failure> {
        let path = key.rsplit_once('/').map_or("", |(path, _)| path);
        let (mut backoff, mut flat_holder) = (RETRY, None);
        loop {
            let (keys, index) = match self.read_keys().await {
                Ok(read) => read,
                Err(error) => {
                    // Others may have skipped the job because of this key, so one error must not end the attempt.
                    self.retry(error, self.waiting.deadline + self.ttl / 2, &mut backoff).await?;
                    continue;
                }
            };
            let Some(place) = keys.iter().position(|key| key.created_index == created_index) else {
                return Ok(false);
            };

            if place > 0 {
                // The connection may be broken, so the state is checked again after some time.
                let mut until = BootTime::now() + self.ttl;
                // Others may have skipped the job because of the twin, so this process must not skip it too.
                let holder = keys[0].value.as_deref().unwrap_or_default();
                if !(self.may_have_twin.get() && holder == self.waiting.own_name()) {
                    self.waiting.blocked_by(&holder_name(&keys[0].key, holder))?;
                    until = until.min(self.waiting.next_check());
                }
                // Only the next process in the queue wakes up when a key is deleted.
                self.library.next_change(&keys[place - 1].key, index, until).await;
                continue;
            }

            self.library.find_flat_holder(path, key, self.ttl / 3, &mut flat_holder).await;
            let Some((key, value)) = &flat_holder else { return Ok(true) };
            self.waiting.blocked_by(&holder_name(key, value))?;
            tokio::time::sleep(POLL).await;
        }
    }

    /// Returns the keys with a TTL, in the order of the queue, and the index of the read. As in v3,
    /// the keys of locks in subdirectories count too.
    async fn read_keys(&self) -> Result<(Vec<Node>, u64), Error> {
        let options = GetOptions { quorum: Some(true), ..GetOptions::default() };
        let (mut dirs, mut keys, mut index) = (vec![self.dir.to_owned()], Vec::new(), u64::MAX);
        while let Some(dir) = dirs.pop() {
            let listing = match self.client.get(&dir, &options).await {
                Err(error) if error.api_code() == Some(KEY_NOT_FOUND) => continue,
                listing => listing?,
            };
            index = index.min(listing.etcd_index);
            for node in listing.node.nodes {
                if node.dir {
                    dirs.push(node.key);
                } else if node.expiration.is_some() {
                    keys.push(node);
                }
            }
        }
        keys.sort_by_key(|key| (key.key.rsplit('/').next() != Some(AT_LEAST_MARKER), key.created_index));
        Ok((keys, index))
    }

    async fn retry(&self, error: Error, deadline: BootTime, backoff: &mut Backoff) -> Result<(), Failure> {
        if deadline.has_passed() {
            return Err(error.into());
        }
        let paused = self.give_up.run_until_cancelled(retry(self.dir, error, backoff)).await;
        paused.unwrap_or_else(|| Err(Failure::silent(SIGNALED)))
    }
}
