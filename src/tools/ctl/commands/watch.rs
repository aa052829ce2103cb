//! `watch`: prints changes, and can run a program for each.

use super::keys;
use crate::history::Anchor;
use crate::net::watch_position::{bootstrapped_again, gone_back};
use crate::proto::v3::etcdserverpb as pb;
use crate::proto::v3::mvccpb::Event;
use crate::tools::cli::failure::print_stderr;
use crate::tools::cli::flags::Flag;
use crate::tools::ctl::cluster::Cluster;
use crate::tools::ctl::command::{Command, Context, MANY};
use crate::tools::ctl::error::{BAD_CONNECTION, BAD_INPUT, Error, FAILED, INTERRUPTED, Result};
use crate::tools::ctl::line::Line;
use crate::tools::ctl::methods::{Method, RANGE, Reply, WATCH};
use crate::tools::ctl::printer::{Format, Printer};
use crate::tools::ctl::{go, json};
use crate::v3_client::{Call, PAUSE};
use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::{self, FuturesUnordered};
use std::ffi::OsStr;
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::process::Stdio;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::sync::watch;
use tonic::Code;

pub(super) const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";

/// The ID in the response to a request for progress.
const WHOLE_STREAM: i64 = -1;

const FLAGS: &[Flag] = &[
    keys::PREFIX,
    Flag::int(&["rev"], "Start watching at this revision"),
    Flag::bool(&["prev-kv"], "Also print the previous key-value pair"),
    Flag::bool(&["progress-notify"], "Print the revision periodically while nothing changes"),
    Flag::bool(&["interactive", "i"], "Read lines from stdin: 'watch' with arguments, or 'progress'"),
];

const NOTES: &str = "\
PROGRAM runs once for each change. It gets ETCD_WATCH_REVISION, and in quotes ETCD_WATCH_EVENT_TYPE, \
ETCD_WATCH_KEY and ETCD_WATCH_VALUE. The watch ends if it fails.

ETCDCTL_WATCH_KEY and ETCDCTL_WATCH_RANGE_END can replace KEY and END.";

pub(super) const COMMAND: Command = Command::new(
    "watch KEY [END] [-- PROGRAM...]",
    0..=MANY,
    "Watch keys, and print their changes",
    |context| Box::pin(run(context)),
)
.flags(FLAGS)
.notes(NOTES);

struct Watch {
    request: pb::WatchCreateRequest,
    /// With its arguments. Can be empty.
    program: Vec<Bytes>,
    printer: Printer,
}

async fn run(context: &Context<'_>) -> Result {
    if context.line.flags.bool("interactive") {
        let cluster = context.lasting_cluster().await?;
        return Box::pin(interact(context, &cluster)).await;
    }
    let watch = Watch::new(&context.line, context.printer())?;
    let cluster = context.lasting_cluster().await?;
    Box::pin(watch.follow(&cluster, None)).await?;
    Err(Error::new(INTERRUPTED, "watch is canceled by the server"))
}

async fn interact(context: &Context<'_>, cluster: &Cluster) -> Result {
    let (mut lines, progress) = (BufReader::new(tokio::io::stdin()).split(b'\n'), watch::Sender::new(()));
    let mut running = FuturesUnordered::new();
    loop {
        let line = tokio::select! {
            line = lines.next_segment() => line?,
            Some(ended) = running.next() => {
                ended?;
                continue;
            }
        };
        let line = line.ok_or_else(|| Error::new(BAD_INPUT, "error reading watch request line: EOF"))?;
        match go::words(&line).unwrap_or_default().as_slice() {
            [name] if name == b"progress" => progress.send_replace(()),
            [name, words @ ..] if name == b"watch" && (!words.is_empty() || !variable("KEY").is_empty()) => {
                let line = Line::parse_input(FLAGS, words).map_err(|error| Error::bad_args(error.text))?;
                running
                    .push(Watch::new(&line, context.printer())?.follow(cluster, Some(progress.subscribe())));
            }
            _ => print_stderr(format_args!(
                "Invalid command: {} (expected 'watch KEY' or 'progress')",
                String::from_utf8_lossy(&line)
            )),
        }
    }
}

/// Why a watch has ended.
pub(super) enum Ended {
    Refused(Error),
    /// The cluster lacks changes that the watch has seen.
    GoneBack(Error),
    /// With the response that says so.
    Compacted(Reply),
}

/// Passes on the responses with events or progress. Continues without a gap at any member, until one ends
/// the watch. Each change of `progress` asks for the revision. Without it, this function asks at intervals
/// and keeps the answers to itself, so that a quiet watch does not resume before the history.
///
/// The cluster is known to have had the revision `seen`, which can be 0. The watch ends if the cluster goes back,
/// or if another bootstrap takes its place.
pub(super) async fn follow(
    cluster: &Cluster,
    mut request: pb::WatchCreateRequest,
    mut seen: i64,
    progress: Option<watch::Receiver<()>>,
    mut receive: impl AsyncFnMut(&Reply, &pb::WatchResponse) -> Result,
) -> Result<Ended> {
    let mut anchor = Anchor::new(cluster.history_id());
    loop {
        let request_union = Some(pb::watch_request::RequestUnion::CreateRequest(request.clone()));
        let mut call = Call::new(WATCH.path, WATCH.kind, &pb::WatchRequest { request_union });
        call.progress.clone_from(&progress);
        let mut responses = match cluster.open(&call, None).await {
            Ok((first, rest)) => stream::iter([Ok(first)]).chain(rest),
            Err(error) if error.exit_code == BAD_CONNECTION => return Err(error),
            Err(error) => return Ok(Ended::Refused(error)),
        };
        while let Some(response) = responses.next().await {
            let reply = match response {
                Ok(bytes) => Reply { path: WATCH.path, bytes },
                // The response is too large, and would be so again.
                Err(status) if status.code() == Code::OutOfRange => return Err(status.into()),
                Err(_) => break,
            };
            let response: pb::WatchResponse = reply.decode()?;
            if response.compact_revision != 0 {
                return Ok(Ended::Compacted(reply));
            }
            // The next call shows whether the reason lasts.
            if response.canceled {
                break;
            }
            let (revision, next) =
                (response.header.unwrap_or_default().revision, &mut request.start_revision);
            // After a restore, the response that follows the first one usually says that the history is compacted.
            if anchor.has_moved(cluster.history_id()) && !response.created {
                return Ok(Ended::GoneBack(Error::new(FAILED, bootstrapped_again("revision", seen))));
            }
            if !response.created {
                let last = response.events.last().and_then(|event| event.kv.as_ref());
                let reached = last.map_or(revision, |pair| pair.mod_revision);
                if reached >= *next {
                    (*next, seen) = (reached.saturating_add(1), reached);
                }
                // A member also reports the progress of a watch before it ends its stream.
                let was_requested = if response.watch_id == WHOLE_STREAM {
                    progress.is_some()
                } else {
                    request.progress_notify
                };
                if was_requested || !response.events.is_empty() {
                    receive(&reply, &response).await?;
                }
            } else if revision >= seen {
                if *next == 0 {
                    *next = revision.saturating_add(1);
                }
                seen = revision.min(next.saturating_sub(1));
            } else {
                let Ok(current) = current_revision(cluster, RANGE, &request.key).await else { break };
                if current < seen {
                    return Ok(Ended::GoneBack(Error::new(FAILED, gone_back("revision", seen, current))));
                }
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Reads with a quorum. The user of a watch may read its first key.
pub(super) async fn current_revision(cluster: &Cluster, range: Method, key: &Bytes) -> Result<i64> {
    let key = if key.is_empty() { Bytes::from_static(b"\0") } else { key.clone() };
    let found =
        cluster.call(range, &pb::RangeRequest { key, count_only: true, ..Default::default() }).await?;
    Ok(found.decode::<pb::RangeResponse>()?.header.unwrap_or_default().revision)
}

/// Returns when a key is deleted after the revision `seen`. Waits forever if the watch fails.
pub(super) async fn deletion(cluster: &Cluster, key: Bytes, seen: i64) {
    let request = pb::WatchCreateRequest {
        key,
        start_revision: seen.saturating_add(1),
        filters: vec![pb::watch_create_request::FilterType::Noput.into()],
        ..Default::default()
    };
    let deleted = tokio::sync::Notify::new();
    let receive = async |_: &Reply, _: &pb::WatchResponse| {
        deleted.notify_one();
        Ok(())
    };
    tokio::select! {
        () = deleted.notified() => {}
        _ = Box::pin(follow(cluster, request, seen, None, receive)) => std::future::pending().await,
    }
}

fn variable(name: &str) -> Bytes {
    std::env::var_os(format!("ETCDCTL_WATCH_{name}")).unwrap_or_default().into_vec().into()
}

impl Watch {
    fn new(line: &Line, printer: Printer) -> Result<Self> {
        let (args, program) = line.args.split_at(line.args_before_dashes.unwrap_or(line.args.len()));
        let variables = [variable("KEY"), variable("RANGE_END")];
        let given = variables.iter().filter(|value| !value.is_empty()).count();
        let wrong = |reason| Err(Error::bad_args(format_args!("bad number of arguments ({reason})")));
        let args = match (args.len(), given) {
            _ if line.args_before_dashes.is_some() && program.is_empty() => {
                return wrong("no program after --");
            }
            (_, 1) if variables[0].is_empty() => return wrong("ETCDCTL_WATCH_KEY is empty"),
            (0, 0) => return wrong("no key"),
            (0, _) => &variables[..given],
            (_, 0) => args,
            _ => return wrong("found conflicting environment key"),
        };
        let (key, range_end) = keys::range(line, args)?;
        let request = pb::WatchCreateRequest {
            key,
            range_end,
            start_revision: line.flags.int("rev"),
            progress_notify: line.flags.bool("progress-notify"),
            prev_kv: line.flags.bool("prev-kv"),
            ..Default::default()
        };
        Ok(Self { request, program: program.to_vec(), printer })
    }

    /// Prints the changes until a member ends the watch.
    async fn follow(mut self, cluster: &Cluster, progress: Option<watch::Receiver<()>>) -> Result {
        let request = self.request.clone();
        let receive = async |reply: &Reply, response: &pb::WatchResponse| self.receive(reply, response).await;
        match follow(cluster, request, 0, progress, receive).await? {
            Ended::Refused(error) | Ended::GoneBack(error) => {
                print_stderr(format_args!("watch was canceled ({})", error.text));
                Ok(())
            }
            Ended::Compacted(reply) => {
                print_stderr(format_args!("watch was canceled ({COMPACTED})"));
                self.print(&reply, &reply.decode()?)
            }
        }
    }

    async fn receive(&mut self, reply: &Reply, response: &pb::WatchResponse) -> Result {
        let revision = response.header.unwrap_or_default().revision;
        if response.events.is_empty() {
            self.printer.line(&format_args!("progress notify: {revision}"));
        }
        self.print(reply, response)?;
        for event in &response.events {
            self.run_program(revision, event).await?;
        }
        Ok(())
    }

    fn print(&mut self, reply: &Reply, response: &pb::WatchResponse) -> Result {
        let printer = &mut self.printer;
        if printer.format == Format::Json {
            let field = |name| json::field(name, "etcdserverpb.WatchResponse", reply.bytes.clone());
            return printer.say(&format_args!(
                r#"{{"Header":{},"Events":{},"CompactRevision":{},"Canceled":{},"Created":false,"CancelReason":{}}}"#,
                field("header"),
                field("events"),
                response.compact_revision,
                response.canceled,
                json::string(&response.cancel_reason)
            ));
        }
        if !printer.is_text() {
            return printer.encoded(reply);
        }
        printer.header(response.header);
        for event in &response.events {
            let kind = event.r#type().as_str_name();
            printer.field("Type", &kind);
            if printer.is_simple() {
                printer.line(&kind);
            }
            for (prefix, pair) in [("Prev", &event.prev_kv), ("", &event.kv)] {
                if let Some(pair) = pair {
                    printer.pair(prefix, pair);
                }
            }
        }
        printer.flush()
    }

    async fn run_program(&self, revision: i64, event: &Event) -> Result {
        let [program, args @ ..] = self.program.as_slice() else { return Ok(()) };
        let pair = event.kv.clone().unwrap_or_default();
        crate::tools::cli::descendants::keep_exit_statuses()?;
        let ended = tokio::process::Command::new(OsStr::from_bytes(program))
            .args(args.iter().map(|arg| OsStr::from_bytes(arg)))
            .env("ETCD_WATCH_REVISION", revision.to_string())
            .env("ETCD_WATCH_EVENT_TYPE", go::quote(event.r#type().as_str_name().as_bytes()))
            .env("ETCD_WATCH_KEY", go::quote(&pair.key))
            .env("ETCD_WATCH_VALUE", go::quote(&pair.value))
            .stdin(Stdio::null())
            .status();
        let reason = match ended.await {
            Ok(status) if status.success() => return Ok(()),
            Ok(status) => status.to_string(),
            Err(error) => error.to_string(),
        };
        Err(Error::new(FAILED, format_args!("{} has failed: {reason}", go::quote(program))))
    }
}
