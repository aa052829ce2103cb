//! `make-mirror`: copies keys to another cluster, and then each of their changes.

mod destination;

use super::watch::{self, Ended};
use crate::embed::v3::Keys;
use crate::history::{Anchor, Relation};
use crate::proto::v3::etcdserverpb as pb;
use crate::proto::v3::etcdserverpb::request_op::Request;
use crate::proto::v3::mvccpb::{Event, KeyValue, event::EventType};
use crate::tools::cli::failure::print_warning;
use crate::tools::cli::flags::{Flag, Parsed};
use crate::tools::ctl::cluster::Cluster;
use crate::tools::ctl::command::{Command, Context};
use crate::tools::ctl::error::{Error, FAILED, Result};
use crate::tools::ctl::line::Line;
use crate::tools::ctl::methods::{Method, PUT, RANGE, Reply, TXN, patient};
use crate::tools::ctl::settings::{GLOBAL_FLAGS, Settings};
use bytes::Bytes;
use destination::Destination;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

/// Upper bound of the keys in one response of the first copy, as in etcd's tool.
const PAGE_KEYS: i64 = 1000;
const TXN_OPS: usize = 128;
const REPORT_INTERVAL: Duration = Duration::from_secs(30);

const FLAGS: &[Flag] = &[
    Flag::text(&["prefix"], "Copy only the keys with this prefix"),
    Flag::text(&["dest-prefix"], "Replace the prefix with this one"),
    Flag::bool(&["no-dest-prefix"], "Remove the prefix"),
    Flag::int(&["rev"], "Copy only the changes from this revision on"),
    Flag::int(&["max-txn-ops"], "Split a revision with more changes into several transactions").or("128"),
    Flag::text(&["dest-cacert"], "Like --cacert, for the destination"),
    Flag::text(&["dest-cert"], "Like --cert, for the destination"),
    Flag::text(&["dest-key"], "Like --key, for the destination"),
    Flag::bool(&["dest-insecure-transport"], "Like --insecure-transport, for the destination").or("true"),
    Flag::text(&["dest-user"], "Like --user, for the destination"),
    Flag::text(&["dest-password"], "Like --password, for the destination"),
];

const NOTES: &str = "\
It runs until it is stopped or a write fails, and prints the number of copied changes every 30 seconds. \
The copies have their own revisions, and no leases. Other keys in the destination are unchanged. It stops if \
the destination leads to the source, or if the source loses its data.";

const NEW_DESTINATION: &str = "the destination was recovered, restored or bootstrapped again";

/// What the user can do after the source has lost its data.
const KEPT_COPY: &str = "The mirror has stopped, and the destination keeps its copy. To use it, move the clients there, \
    or run make-mirror in the other direction. Starting this mirror again would overwrite the copy with the source's keys";

pub(super) const COMMAND: Command = Command::new(
    "make-mirror DESTINATION",
    1..=1,
    "Copy keys and their changes to another cluster",
    |context| Box::pin(run(context)),
)
.flags(FLAGS)
.notes(NOTES);

struct Mirror<'a> {
    source: &'a Cluster,
    destination: Destination<'a>,
    keys: Keys,
    prefix_bytes: usize,
    new_prefix: Bytes,
    txn_ops: usize,
    copied: &'a Cell<u64>,
    source_anchor: Anchor,
    /// The first ID that the source has shown, or 0.
    source_id: u64,
    /// The bootstrap or recovery that has received the copy.
    destination_anchor: Anchor,
    /// Whether the copy has ended because the destination has another history.
    has_new_destination: bool,
}

async fn run(context: &Context<'_>) -> Result {
    let line = &context.line;
    let prefix = line.option("prefix");
    let new_prefix = match (line.flags.bool("no-dest-prefix"), line.option("dest-prefix")) {
        (false, "") => prefix,
        (false, new) | (true, new @ "") => new,
        (true, _) => {
            return Err(Error::bad_args("--dest-prefix and --no-dest-prefix are mutually exclusive"));
        }
    };
    let (source, keys, copied) = (&context.lasting_cluster().await?, Keys::prefix(prefix), &Cell::new(0));
    let endpoints = [line.text(0)?.to_owned()];
    let destination = Cluster::new(Rc::new(destination_settings(line, &endpoints)?), &endpoints, true)?;
    let are_disjoint = !prefix.starts_with(new_prefix) && !new_prefix.starts_with(prefix);
    let mut mirror = Mirror {
        source,
        destination: Destination::new(destination, source, keys.key.clone(), are_disjoint),
        keys,
        prefix_bytes: prefix.len(),
        new_prefix: Bytes::copy_from_slice(new_prefix.as_bytes()),
        txn_ops: usize::try_from(line.flags.int("max-txn-ops")).ok().filter(|n| *n > 0).unwrap_or(TXN_OPS),
        copied,
        source_anchor: Anchor::new(None),
        source_id: 0,
        destination_anchor: Anchor::new(None),
        has_new_destination: false,
    };
    let mut copy = Box::pin(mirror.run(line.flags.int("rev")));
    loop {
        match tokio::time::timeout(REPORT_INTERVAL, &mut copy).await {
            Ok(ended) => return ended,
            Err(_) => context.printer().say(&copied.get())?,
        }
    }
}

/// The destination gets the limits of the source, but never its credentials.
fn destination_settings(line: &Line, endpoints: &[String]) -> Result<Settings> {
    let mut flags = Parsed::default();
    for flag in GLOBAL_FLAGS {
        let name = flag.names[0];
        let own = format!("dest-{name}");
        let switch = line.flags.optional_bool(&own).map(|on| on.to_string());
        if let Some(value) = line.flags.text(&own).filter(|text| !text.is_empty()).or(switch.as_deref()) {
            flags.set(flag, &own, value).map_err(Error::bad_args)?;
        }
    }
    let (mut settings, limits) =
        (Settings::new(&Line { flags, args: Vec::new(), args_before_dashes: None }, endpoints)?, &line.flags);
    settings.command_timeout = limits.duration("command-timeout");
    settings.dial_timeout = limits.duration("dial-timeout").unwrap_or(settings.dial_timeout);
    settings.is_debug = limits.bool("debug");
    if let Ok(bytes @ 1..) = usize::try_from(limits.int("max-request-bytes")) {
        settings.request_bytes_max = bytes;
    }
    Ok(settings)
}

impl Mirror<'_> {
    /// Only returns with an error.
    async fn run(&mut self, from: i64) -> Result {
        self.destination.connect().await?;
        self.source_anchor = Anchor::new(self.source.history_id());
        loop {
            self.destination_anchor = Anchor::new(self.destination.history().await?);
            match self.copy(from).await {
                Err(_) if self.has_new_destination => {
                    self.has_new_destination = false;
                    print_warning(&format!(
                        "{NEW_DESTINATION}; copying again from the start. Deleted keys that it has got back stay"
                    ));
                }
                ended => return ended,
            }
        }
    }

    /// Only returns with an error.
    async fn copy(&mut self, from: i64) -> Result {
        let history = self.source.connect().await?.history_id;
        let copied = if from > 1 { 0 } else { self.copy_keys().await? };
        let (source, start_revision) = (self.source, from.max(copied + 1));
        let (key, range_end) = (self.keys.key.clone(), self.keys.range_end.clone());
        let request = pb::WatchCreateRequest { key, range_end, start_revision, ..Default::default() };
        let apply = async |_: &Reply, response: &pb::WatchResponse| {
            self.check_source(response.header)?;
            self.copy_changes(&response.events).await
        };
        Err(match watch::follow(source, request, copied, None, apply).await? {
            Ended::Refused(error) => error,
            Ended::GoneBack(error) => source_lost(&error.text),
            // A restore and a recovery skip revisions, and may have lost changes.
            Ended::Compacted(..)
                if Relation::between(history, source.connect().await?.history_id).has_diverged() =>
            {
                source_lost(watch::COMPACTED)
            }
            Ended::Compacted(..) => Error::new(FAILED, watch::COMPACTED),
        })
    }

    fn has_other_source(&mut self) -> bool {
        self.source_anchor.has_moved(self.source.history_id())
    }

    /// Fails if a response comes from another cluster than the first one did.
    fn check_source(&mut self, header: Option<pb::ResponseHeader>) -> Result {
        // Different IDs prove a change, also for an etcd. Equal ones prove nothing.
        let id = header.unwrap_or_default().cluster_id;
        if self.source_id == 0 {
            self.source_id = id;
        }
        if self.has_other_source() || (id != 0 && id != self.source_id) {
            return Err(source_lost("the source was restored or bootstrapped again"));
        }
        Ok(())
    }

    /// Fails if the destination may lack earlier writes, because it has another history.
    async fn write(&mut self, method: Method, request: &impl prost::Message, changes: usize) -> Result {
        self.destination.write(method, request).await?;
        self.copied.set(self.copied.get() + changes as u64);
        self.has_new_destination =
            self.destination_anchor.relation(self.destination.history().await?).has_diverged();
        if self.has_new_destination {
            return Err(Error::new(FAILED, NEW_DESTINATION));
        }
        Ok(())
    }

    /// Copies the keys of one revision, and returns it.
    async fn copy_keys(&mut self) -> Result<i64> {
        let (key, range_end) = (self.keys.key.clone(), self.keys.range_end.clone());
        let mut request = pb::RangeRequest { key, range_end, limit: PAGE_KEYS, ..Default::default() };
        loop {
            let page: pb::RangeResponse = match self.source.call(patient(RANGE), &request).await {
                // The member, gRPC and `--max-recv-bytes` each limit a response, with different texts.
                Err(error) if error.text.contains(" large") && request.limit > 1 => {
                    request.limit /= 2;
                    continue;
                }
                Err(error) if self.has_other_source() || error.text.ends_with("is a future revision") => {
                    return Err(source_lost(&error.text));
                }
                reply => reply?.decode()?,
            };
            self.check_source(page.header)?;
            request.limit = PAGE_KEYS.min(request.limit * 2);
            if request.revision == 0 {
                request.revision = page.header.unwrap_or_default().revision;
            }
            for pair in &page.kvs {
                self.write(patient(PUT), &self.put(pair), 1).await?;
            }
            match page.kvs.last().filter(|_| page.more) {
                Some(last) => request.key = [&last.key[..], &[0]].concat().into(),
                None => return Ok(request.revision),
            }
        }
    }

    async fn copy_changes(&mut self, events: &[Event]) -> Result {
        let revision = |event: &Event| event.kv.as_ref().map(|pair| pair.mod_revision);
        let revisions = events.chunk_by(|a, b| revision(a) == revision(b));
        let txn_ops = self.txn_ops;
        for part in revisions.flat_map(|events| events.chunks(txn_ops)) {
            let success = part.iter().map(|event| self.operation(event)).collect();
            self.write(TXN, &pb::TxnRequest { success, ..Default::default() }, part.len()).await?;
        }
        Ok(())
    }

    fn operation(&self, event: &Event) -> pb::RequestOp {
        let put = self.put(&event.kv.clone().unwrap_or_default());
        let request = match event.r#type() {
            EventType::Put => Request::RequestPut(put),
            EventType::Delete => {
                Request::RequestDeleteRange(pb::DeleteRangeRequest { key: put.key, ..Default::default() })
            }
        };
        pb::RequestOp { request: Some(request) }
    }

    fn put(&self, pair: &KeyValue) -> pb::PutRequest {
        let key = [&self.new_prefix[..], pair.key.get(self.prefix_bytes..).unwrap_or_default()].concat();
        pb::PutRequest { key: key.into(), value: pair.value.clone(), ..Default::default() }
    }
}

fn source_lost(reason: &str) -> Error {
    Error::new(FAILED, format_args!("{reason}. {KEPT_COPY}"))
}
