//! `lock` and `elect`. Both own a key with a lease, in the queue that etcd's clients use too.

mod queue;
mod session;

use super::{keys, lease};
use crate::proto::v3::{etcdserverpb as pb, v3electionpb};
use crate::store::Key;
use crate::tools::cli::flags::Flag;
use crate::tools::cli::job::options::{self, AT_LEAST, BUSY_EXIT_CODE, WAIT, WAIT_BACKGROUND};
use crate::tools::cli::job::{self, Daemons, HeldLock as _, Job, Outcome, Waiting};
use crate::tools::cli::log;
use crate::tools::cli::signals::Signals;
use crate::tools::ctl::cluster::Cluster;
use crate::tools::ctl::command::{Command, Context, MANY};
use crate::tools::ctl::error::{Error, FAILED, Result};
use crate::tools::ctl::methods::{self, OBSERVE, Reply};
use crate::v3_client::{self, Call, PAUSE};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use queue::Queue;
use session::Session;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;

/// The TTLs of etcd's tool, in seconds.
const LOCK_TTL: i64 = 10;
const ELECTION_TTL: i64 = 60;

const NOTES: &str = "\
Without PROGRAM, lock prints its key and holds the lock until it gets a signal. PROGRAM gets the key in \
ETCD_LOCK_KEY, and a fencing token in ETCD_LOCK_REV. The lock is held until PROGRAM and its background \
processes have ended. Its daemons then keep running. All its processes are stopped if the lock is lost.";

pub(super) const LOCK: Command =
    Command::new("lock NAME [-- PROGRAM...]", 1..=MANY, "Wait for a lock, and hold it", |context| {
        Box::pin(lock(context))
    })
    .flags(&[
        Flag::ttl("seconds until others take over if this process dies").or("10"),
        WAIT,
        BUSY_EXIT_CODE,
        AT_LEAST,
        WAIT_BACKGROUND,
    ])
    .notes(NOTES);

pub(super) const ELECT: Command =
    Command::new("elect NAME [VALUE]", 1..=2, "Campaign in a leader election, or observe it", |context| {
        Box::pin(elect(context))
    })
    .flags(&[Flag::bool(&["listen", "l"], "Print each leader and its value")]);

async fn lock(context: &Context<'_>) -> Result {
    let line = &context.line;
    // A script with an empty variable would hold the lock for ever.
    if line.args_before_dashes == Some(line.args.len()) {
        return Err(Error::bad_args("no program after --"));
    }
    let program = line.args[1..].iter().map(|word| OsString::from_vec(word.to_vec())).collect();
    let ttl = match line.flags.int("ttl") {
        _ if !line.flags.has("ttl") => LOCK_TTL,
        ..=0 => ELECTION_TTL,
        ttl => ttl,
    };
    let mut job = Job::new(program, &line.flags, Daemons::LeftRunning);
    if context.defaults.is_edition {
        // A script for etcd may read its own stdin, as in `while read host; do etcdctl lock l ssh $host; done`.
        job = job.map(Job::without_stdin);
    }
    own(context, ttl, None, job).await
}

async fn elect(context: &Context<'_>) -> Result {
    match (context.line.args.get(1), context.line.flags.bool("listen")) {
        (Some(value), false) => own(context, ELECTION_TTL, Some(value), None).await,
        (Some(_), true) => Err(Error::bad_args("proposal given but -l is set")),
        (None, false) => Err(Error::bad_args("no proposal argument but -l not set")),
        (None, true) => {
            let (cluster, mut signals) = (context.lasting_cluster().await?, Signals::new()?);
            tokio::select! {
                failed = Box::pin(observe(context, &cluster)) => failed,
                _ = signals.recv() => Ok(()),
            }
        }
    }
}

/// Acquires the lock, or with a `value` the leadership, holds it, and releases it.
async fn own(context: &Context<'_>, ttl: i64, value: Option<&Bytes>, job: Option<Job>) -> Result {
    log::queue_stderr()?;
    let cluster = context.lasting_cluster().await?;
    let name = String::from_utf8_lossy(&context.line.args[0]);
    let waiting = Waiting::new(&name, &context.line.flags).map_err(Error::bad_args)?;
    let mut session = Session::open(&cluster, ttl, job.is_some()).await?;
    let candidate = Candidate { context, cluster: &cluster, value, waiting };
    let outcome = Box::pin(candidate.hold(&mut session, job.as_ref())).await;
    let key = session.key();
    let closed = session.close().await;

    let expired =
        || Error::new(FAILED, if value.is_some() { "elect: session expired" } else { "session expired" });
    let Outcome::Exited(code) = outcome? else { return Err(expired()) };
    match closed {
        Err(error) if code == 0 && error.is("requested lease not found") => return Err(expired()),
        Err(error) if code != 0 => job::report_failed_release(&key.to_string_lossy(), &error.text),
        closed => closed?,
    }
    if code == 0 { Ok(()) } else { Err(Error::new(code, format_args!("exit status {code}"))) }
}

struct Candidate<'a> {
    context: &'a Context<'a>,
    cluster: &'a Cluster,
    /// The proposal in an election.
    value: Option<&'a Bytes>,
    waiting: Waiting,
}

impl Candidate<'_> {
    /// Acquires the lock, and runs the job. Without a job, prints the key and waits for a signal.
    async fn hold(&self, session: &mut Session<'_>, job: Option<&Job>) -> Result<Outcome> {
        let mut signals = Signals::for_lock(job.is_some())?;
        let acquire = Box::pin(self.acquire(session.lease.id));
        let renewals = async { while lease::renew_when_due(&mut session.lease, self.cluster).await {} };
        let mut found = tokio::select! {
            biased;
            _ = signals.recv() => return Err(Error::new(FAILED, "context canceled")),
            () = renewals => return Ok(Outcome::Lost),
            acquired = acquire => acquired?,
        };
        if session.hold(found.kvs.clone(), found.header.unwrap_or_default().revision).await.is_err() {
            return Ok(Outcome::Lost);
        }
        if let Some(job) = job {
            return Ok(job.run(session, &mut signals).await?);
        }

        // etcd's tool prints one key, which has no value for a lock.
        let mut own = found.kvs.pop().unwrap_or_default();
        own.value = self.value.cloned().unwrap_or_default();
        found.kvs = vec![own];
        log::queue_stdout()?;
        keys::print_found(&mut self.context.printer(), &Reply::new(methods::RANGE, &found))?;
        Ok(job::keep_until_signal(session, &mut signals).await?.map_or(Outcome::Exited(0), |_| Outcome::Lost))
    }

    /// Returns the keys of this process when it holds the lock.
    async fn acquire(&self, lease: i64) -> Result<pb::RangeResponse> {
        let (name, cluster) = (self.context.line.args[0].clone(), self.cluster);
        let value = self.value.cloned().unwrap_or_else(|| self.waiting.own_name().into());
        // Other lines of the v2 tool lock `/job` for `job`, and other v3 clients lock `job`. The path
        // comes first, because its queue also contains the queue of `/job/`.
        let path = Some(Key::parse(&name).to_bytes())
            .filter(|path| self.context.defaults.is_v2_tool && *path != name);
        let mut all = pb::RangeResponse::default();
        let queues: Vec<_> =
            path.into_iter().chain([name]).map(|name| Queue { cluster, name, lease }).collect();
        for queue in &queues {
            let found = queue.acquire(value.clone(), &self.waiting).await?;
            all = pb::RangeResponse { kvs: [all.kvs, found.kvs].concat(), ..found };
        }

        let Some(time) = options::at_least(&self.context.line.flags) else { return Ok(all) };
        let seconds = time.as_nanos().div_ceil(1_000_000_000).try_into().unwrap_or(i64::MAX);
        let minimum = session::grant(cluster, seconds).await?;
        for (queue, own) in queues.iter().zip(&all.kvs) {
            queue.add_marker(own, minimum.id).await?;
        }
        Ok(all)
    }
}

async fn observe(context: &Context<'_>, cluster: &Cluster) -> Result {
    let request = v3electionpb::LeaderRequest { name: context.line.args[0].clone() };
    let (call, mut printed) = (Call::new(OBSERVE.path, OBSERVE.kind, &request), None);
    loop {
        let (first, rest) = cluster.open(&call, None).await?;
        let mut responses = stream::iter([Ok(first)]).chain(rest);
        while let Some(Ok(response)) = responses.next().await {
            let v3electionpb::LeaderResponse { header, kv } = v3_client::decode(response)?;
            // A new call begins with the current leader.
            let revision = kv.as_ref().map(|leader| leader.mod_revision);
            if std::mem::replace(&mut printed, revision) != revision {
                let found = pb::RangeResponse { header, kvs: Vec::from_iter(kv), ..Default::default() };
                keys::print_found(&mut context.printer(), &Reply::new(methods::RANGE, &found))?;
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
}
