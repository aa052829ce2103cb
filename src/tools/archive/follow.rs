//! Asks the members for new entries and bases, and passes them to the writer.

use super::metrics::Lag;
use crate::proto::archive::{Base, Chunk};
use crate::proto::state::Head;
use crate::text::printable;
use crate::tools::cli::failure::print_stderr;
use crate::tools::remote::{IDLE_TIMEOUT, Remote, Unserved};
use crate::tools::tool::Failure;
use crate::transfer::archive::Writer;
use crate::transfer::backup::{BackupError, BackupFile};
use crate::transfer::point::{now_ms, show_time};
use bytes::Bytes;
use prost::Message as _;
use reqwest::{Method, StatusCode};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use tokio::runtime::Handle;

/// The time between two requests while the archive is up to date.
const INTERVAL: Duration = Duration::from_secs(1);

/// The time between a failure and the request to the next member.
const PAUSE: Duration = Duration::from_millis(200);

/// How long a member may take at first. The time doubles when all members have failed.
const WAIT_MIN: Duration = Duration::from_secs(2);

/// How long to wait for a member that is down, if the others lack the next entries. It may have them, but
/// meanwhile the newest writes have no backup.
const GONE_PATIENCE: Duration = Duration::from_secs(30);

/// The time between a failed base and the next attempt.
const BASE_PAUSE: Duration = Duration::from_secs(5);

/// A member that sends less than this and still does not confirm has a slow disk, in bytes.
const SMALL_CHUNK_BYTES: usize = 1 << 20;

/// A base that another thread saves, so that the log does not wait for it.
struct BaseJob {
    run_number: u64,
    file: PathBuf,
    thread: JoinHandle<Result<Head, String>>,
}

pub(super) struct Follower {
    writer: Writer,
    remote: Remote,
    lag: Arc<Lag>,
    /// The failures since the last chunk.
    failures: usize,
    /// How many of the last members have said that they lack the next entries, and when the first one did.
    gone_in_a_row: usize,
    gone_since: Option<Instant>,
    wait: Duration,
    /// Whether a member has sent a chunk. From then on, a wrong certificate may be a rotation that
    /// is half done.
    was_served: bool,
    /// A failure that lasts is logged once a minute.
    logged: Option<Instant>,
    base: Option<BaseJob>,
    next_base: Instant,
}

fn log(text: &str) {
    print_stderr(format_args!("{} {}", show_time(now_ms()), printable(text)));
}

impl Follower {
    pub(super) fn new(writer: Writer, remote: Remote, lag: Arc<Lag>) -> Self {
        Self {
            writer,
            remote,
            lag,
            failures: 0,
            gone_in_a_row: 0,
            gone_since: None,
            wait: WAIT_MIN,
            was_served: false,
            logged: None,
            base: None,
            next_base: Instant::now(),
        }
    }

    /// Runs until the disk fails, or until all members refuse for a reason that the operator must remove.
    pub(super) async fn run(mut self) -> Failure {
        self.remote.follow_members();
        loop {
            match self.step().await {
                Ok(pause) => tokio::time::sleep(pause).await,
                Err(failure) => return failure,
            }
        }
    }

    /// Returns the pause before the next step.
    async fn step(&mut self) -> Result<Duration, Failure> {
        // A base counts only when a later chunk shows that the cluster still has the same history.
        let has_base = self.base.as_ref().is_some_and(|job| job.thread.is_finished());
        let asked = Instant::now();
        let mut chunk = match self.fetch().await {
            Ok(bytes) => Chunk::decode(bytes)?,
            Err(error) => return self.on_failure(error).map(|()| PAUSE),
        };
        if chunk.after.is_none() || self.writer.position().is_some_and(|own| chunk.after != Some(own)) {
            return Err("a member has sent other entries than the next ones".into());
        }
        if !self.writer.admit(&mut chunk)? {
            self.end_run();
            return Ok(PAUSE);
        }
        // This comes first, so that a shorter retention frees a full disk.
        self.writer.expire(log)?;
        self.writer.append(&chunk)?;
        if has_base {
            self.finish_base()?;
        }
        self.was_served = true;
        (self.failures, self.gone_in_a_row, self.gone_since) = (0, 0, None);
        self.wait = (2 * asked.elapsed()).clamp(WAIT_MIN, IDLE_TIMEOUT);
        if self.logged.take().is_some() {
            log("the archive follows the cluster again");
        }
        self.begin_base()?;
        if chunk.confirmation.is_some() {
            if self.writer.is_usable() {
                self.lag.on_confirmed(asked);
            }
            return Ok(INTERVAL.saturating_sub(asked.elapsed()));
        }
        if chunk.encoded_len() >= SMALL_CHUNK_BYTES {
            return Ok(Duration::ZERO);
        }
        self.remote.next_member();
        Ok(PAUSE)
    }

    fn cluster_query(&self) -> String {
        if self.writer.cluster_id == 0 {
            String::new()
        } else {
            format!("cluster={}", self.writer.cluster_id)
        }
    }

    async fn fetch(&self) -> Result<Bytes, Unserved> {
        let after = self.writer.position().map(|after| format!("&index={}&term={}", after.index, after.term));
        let query = self.cluster_query() + &after.unwrap_or_default();
        self.remote.body(self.remote.send(Method::GET, &query, Bytes::new(), self.wait).await?).await
    }

    /// Fails if a member refuses for good, and no other one serves.
    fn on_failure(&mut self, error: Unserved) -> Result<(), Failure> {
        let has_diverged = error.status == Some(StatusCode::PRECONDITION_FAILED);
        if has_diverged {
            self.writer.on_divergence()?;
        }
        let is_gone = has_diverged || error.status == Some(StatusCode::GONE);
        let members = self.remote.members();
        self.remote.next_member();
        self.failures += 1;
        self.gone_in_a_row = if is_gone { self.gone_in_a_row + 1 } else { 0 };
        if self.failures.is_multiple_of(members) {
            self.wait = (2 * self.wait).min(IDLE_TIMEOUT);
        }
        if is_gone {
            if self.gone_since.get_or_insert_with(Instant::now).elapsed() >= GONE_PATIENCE
                || self.gone_in_a_row >= members
            {
                self.end_run();
            }
        } else if self.failures >= members {
            let is_final = error.is_final() || (error.is_tls_mistake && !self.was_served);
            if is_final && self.gone_since.is_none() {
                return Err(error.into());
            }
            if self.logged.is_none_or(|logged| logged.elapsed() >= Duration::from_secs(60)) {
                log(&format!("no member sends its log: {error}"));
                self.logged = Some(Instant::now());
            }
        }
        Ok(())
    }

    fn end_run(&mut self) {
        log("GAP: no member sends the next entries. This run ends; the points until the next one are lost");
        self.writer.end_run();
        self.lag.on_gap();
        (self.failures, self.gone_in_a_row, self.gone_since) = (0, 0, None);
    }

    fn begin_base(&mut self) -> Result<(), Failure> {
        if self.base.is_some() || Instant::now() < self.next_base || !self.writer.needs_base() {
            return Ok(());
        }
        let (file, query) = (self.writer.begin_base(), self.cluster_query() + "&base=true");
        let (remote, path, runtime) = (self.remote.clone(), file.clone(), Handle::current());
        let save =
            move || runtime.block_on(save_base(&remote, &query, &path)).map_err(|error| error.to_string());
        let thread = std::thread::Builder::new().name("base".into()).spawn(save)?;
        self.base = Some(BaseJob { run_number: self.writer.run_number, file, thread });
        Ok(())
    }

    fn finish_base(&mut self) -> Result<(), BackupError> {
        let Some(BaseJob { run_number, file, thread }) = self.base.take() else {
            return Ok(());
        };
        match thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)) {
            Ok(head) => {
                self.writer.add_base(&file, run_number, &head)?;
                log(&format!("saved a base at revision {}", Base::of(&head).revision));
            }
            Err(reason) => {
                log(&format!("could not save a base: {reason}"));
                self.lag.on_failed_base();
                self.remote.next_member();
                self.next_base = Instant::now() + BASE_PAUSE;
            }
        }
        Ok(())
    }
}

async fn save_base(remote: &Remote, query: &str, path: &Path) -> Result<Head, Failure> {
    let mut file = BackupFile::create(path)?;
    let mut response = remote.send(Method::GET, query, Bytes::new(), IDLE_TIMEOUT).await?;
    while let Some(piece) = remote.piece(&mut response).await? {
        file.write(&piece)?;
    }
    Ok(file.finish()?.head)
}
