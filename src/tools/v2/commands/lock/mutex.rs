//! `lock`: runs a command while holding a lock.
//!
//! The lock is a directory with in-order keys, one for each waiting process. The oldest key has the lock.

use super::hold::{hold, release, warn_of_rival};
use super::retry::{KEY_NOT_FOUND, RETRY, TTL, connect, retry, ttl};
use crate::backoff::Backoff;
use crate::embed::{self, Lease};
use crate::store::is_clean_path;
use crate::text::printable;
use crate::tools::cli::failure::{BAD_ARGS, Failure, print_stderr};
use crate::tools::cli::flags::{Flag, Kind};
use crate::tools::cli::signals::{SIGNALED, Signals, interrupted};
use crate::tools::cli::terminal;
use crate::tools::v2::command::{Command, Context};
use crate::v2_client::{Client, DeleteOptions, Error, GetOptions, Response};
use std::io::Write as _;
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

pub(in crate::tools::v2::commands) const COMMAND: Command =
    Command::new("lock", "run a command while holding a lock", "<key> [-- <command> [args...]]", |context| {
        Box::pin(run(context))
    })
    .description(
        "Waiting processes get the lock in the order of their arrival. Each has a key\n   \
         in the directory <key>. The lock is held until the command and all processes\n   \
         that it has started have ended. The exit code is that of the command. If the\n   \
         lock cannot be refreshed, they get SIGTERM, and SIGKILL before others get the\n   \
         lock. If its key is deleted, they get SIGTERM, and SIGKILL a second later.\n   \
         Without a command, the lock is held until CTRL+C.\n\n   \
         The command finds the name of its key in ETCD_LOCK_KEY, and a fencing token\n   \
         in ETCD_LOCK_REV: a number that is higher for each owner.\n\n   \
         Needs Quorate or etcd 2.3 and later.",
    )
    .flags(&[
        TTL,
        Flag {
            names: &["wait"],
            kind: Kind::Duration,
            help: "fail if the lock is not free after this time, such as 5s",
            default: "",
        },
    ]);

async fn run(context: &Context<'_>) -> Result<(), Failure> {
    let (dir, command) =
        context.command.args.split_first().ok_or_else(|| Failure::error(BAD_ARGS, "key required"))?;
    let mut signals = Signals::new()?;
    let client = connect(context).await?;
    let deadline = context.command.duration("wait").map(|wait| Instant::now() + wait);
    let give_up = CancellationToken::new();
    let queue = Queue { client: client.clone(), dir, ttl: ttl(context)?, deadline, give_up: &give_up };
    let mut own = None;
    let acquired = signals.attempt(queue.wait_for_lock(&mut own), &give_up).await;
    let acquired = acquired.unwrap_or_else(|(signal, _)| Err(interrupted(signal)));
    let outcome = match (acquired, own) {
        (Ok(()), Some(lease)) => {
            if command.is_empty() {
                writeln!(std::io::stdout(), "{}", terminal::key(lease.key()))?;
            }
            let rival = async {
                // With a clean path, v3 clients wait in the same directory.
                if is_clean_path(dir.as_bytes()) {
                    return std::future::pending().await;
                }
                warn_of_rival(&queue.library(), dir).await
            };
            hold(lease, command, &mut signals, rival).await
        }
        (acquired, Some(lease)) => {
            release(&lease).await;
            acquired
        }
        (acquired, None) => acquired,
    };
    remove_empty_directory(&client, dir).await;
    outcome
}

/// Reads the key first, because a v2 delete with `dir=true` also deletes a value.
async fn remove_empty_directory(client: &Client, dir: &str) {
    let found = client.get(dir, &GetOptions { quorum: Some(true), ..GetOptions::default() }).await;
    if found.is_ok_and(|found| found.node.dir && found.node.nodes.is_empty()) {
        // Fails if another process has begun to wait.
        let _ = client.delete(dir, &DeleteOptions { dir: true, ..DeleteOptions::default() }).await;
    }
}

struct Queue<'a> {
    client: Client,
    dir: &'a str,
    ttl: u64,
    /// When to give up.
    deadline: Option<Instant>,
    /// Cancelled after a signal.
    give_up: &'a CancellationToken,
}

impl Queue<'_> {
    /// Waits until the own key is the oldest one, or until `give_up`. `own` is this key, also if the future
    /// is dropped.
    async fn wait_for_lock(&self, own: &mut Option<Lease>) -> Result<(), Failure> {
        loop {
            let lease = own.insert(self.enter().await?);
            let created_index = lease.created_index();
            let has_lock = tokio::select! {
                biased;
                () = self.give_up.cancelled() => return Ok(()),
                turn = self.wait_for_turn(created_index) => turn?,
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
        let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
        let owner = format!("{host}:{}", std::process::id());
        let mut backoff = RETRY;
        loop {
            let sent = Instant::now();
            match self.client.create_in_order(self.dir, &owner, Some(self.ttl)).await {
                Ok(Response { node, .. }) => {
                    let ttl = Duration::from_secs(self.ttl);
                    return Ok(Lease::new(self.library(), node.into(), ttl, sent.into()));
                }
                Err(error) => self.retry(error, &mut backoff).await?,
            }
        }
    }

    /// Waits until no key in the directory is older. Returns `false` if the own key does not exist any more.
    async fn wait_for_turn(&self, created_index: u64) -> Result<bool, Failure> {
        let options = GetOptions { quorum: Some(true), ..GetOptions::default() };
        let mut backoff = RETRY;
        loop {
            let listing = match self.client.get(self.dir, &options).await {
                Ok(listing) => listing,
                Err(Error::Api(error)) if error.code == KEY_NOT_FOUND => return Ok(false),
                Err(error) => {
                    self.retry(error, &mut backoff).await?;
                    continue;
                }
            };
            let keys = &listing.node.nodes;
            if !keys.iter().any(|key| key.created_index == created_index) {
                return Ok(false);
            }
            // Only the next process in the queue wakes up when a key is deleted.
            let older = keys.iter().filter(|key| key.created_index < created_index);
            let Some(previous) = older.max_by_key(|key| key.created_index) else { return Ok(true) };
            if self.is_too_late() {
                return Err(Failure::error(BAD_ARGS, format_args!("{} is locked", printable(self.dir))));
            }
            // The connection may be broken, so the state is checked again after some time.
            let check_again = Instant::now() + Duration::from_secs(self.ttl);
            let until = self.deadline.map_or(check_again, |deadline| deadline.min(check_again));
            self.library().next_change(&previous.key, listing.etcd_index, until.into()).await;
        }
    }

    fn library(&self) -> embed::Client {
        embed::Client::over_http(self.client.clone())
    }

    fn is_too_late(&self) -> bool {
        self.deadline.is_some_and(|deadline| Instant::now() >= deadline)
    }

    async fn retry(&self, error: Error, backoff: &mut Backoff) -> Result<(), Failure> {
        if self.is_too_late() {
            return Err(error.into());
        }
        let paused = self.give_up.run_until_cancelled(retry(self.dir, error, backoff)).await;
        paused.unwrap_or_else(|| Err(Failure::silent(SIGNALED)))
    }
}
