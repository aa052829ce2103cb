//! `make-mirror`: copies keys to another cluster, and then each of their changes.

use super::watch::{self, Ended};
use crate::embed::v3::Keys;
use crate::proto::v3::etcdserverpb as pb;
use crate::proto::v3::etcdserverpb::request_op::Request;
use crate::proto::v3::mvccpb::{Event, KeyValue, event::EventType};
use crate::tools::cli::flags::{Flag, Parsed};
use crate::tools::ctl::cluster::Cluster;
use crate::tools::ctl::command::{Command, Context};
use crate::tools::ctl::error::{Error, FAILED, Result};
use crate::tools::ctl::line::Line;
use crate::tools::ctl::methods::{Method, PUT, RANGE, Reply, TXN};
use crate::tools::ctl::settings::{GLOBAL_FLAGS, Settings};
use bytes::Bytes;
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
The copies have their own revisions, and no leases. Other keys in the destination are unchanged.";

pub(super) const COMMAND: Command = Command::new(
    "make-mirror DESTINATION",
    1..=1,
    "Copy keys and their changes to another cluster",
    |context| Box::pin(run(context)),
)
.flags(FLAGS)
.notes(NOTES);

struct Mirror {
    source: Cluster,
    destination: Cluster,
    keys: Keys,
    prefix_bytes: usize,
    new_prefix: Bytes,
    txn_ops: usize,
    copied: Cell<u64>,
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
    let mirror = Mirror {
        source: context.lasting_cluster().await?,
        destination: Cluster::new(Rc::new(destination_settings(line)?), &[line.text(0)?.to_owned()], true)?,
        keys: Keys::prefix(prefix),
        prefix_bytes: prefix.len(),
        new_prefix: Bytes::copy_from_slice(new_prefix.as_bytes()),
        txn_ops: usize::try_from(line.flags.int("max-txn-ops")).ok().filter(|n| *n > 0).unwrap_or(TXN_OPS),
        copied: Cell::new(0),
    };
    let mut copy = Box::pin(mirror.copy(line.flags.int("rev")));
    loop {
        match tokio::time::timeout(REPORT_INTERVAL, &mut copy).await {
            Ok(ended) => return ended,
            Err(_) => context.printer().say(&mirror.copied.get())?,
        }
    }
}

/// The destination gets the limits of the source, but never its credentials.
fn destination_settings(line: &Line) -> Result<Settings> {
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
        (Settings::new(&Line { flags, args: Vec::new(), args_before_dashes: None })?, &line.flags);
    settings.command_timeout = limits.duration("command-timeout");
    if let Ok(bytes @ 1..) = usize::try_from(limits.int("max-request-bytes")) {
        settings.request_bytes_max = bytes;
    }
    Ok(settings)
}

impl Mirror {
    /// Only returns with an error.
    async fn copy(&self, from: i64) -> Result {
        let copied = if from > 1 { 0 } else { self.copy_keys().await? };
        let start_revision = from.max(copied + 1);
        let (key, range_end) = (self.keys.key.clone(), self.keys.range_end.clone());
        let request = pb::WatchCreateRequest { key, range_end, start_revision, ..Default::default() };
        let apply = async |_: &Reply, response: &pb::WatchResponse| self.copy_changes(&response.events).await;
        Err(match watch::follow(&self.source, request, copied, None, apply).await? {
            Ended::Refused(error) => error,
            Ended::Compacted(..) => Error::new(FAILED, watch::COMPACTED),
        })
    }

    /// Copies the keys of one revision, and returns it.
    async fn copy_keys(&self) -> Result<i64> {
        let (key, range_end) = (self.keys.key.clone(), self.keys.range_end.clone());
        let mut request = pb::RangeRequest { key, range_end, limit: PAGE_KEYS, ..Default::default() };
        loop {
            let page: pb::RangeResponse = match self.source.call(patient(RANGE), &request).await {
                // The member, gRPC and `--max-recv-bytes` each limit a response, with different texts.
                Err(error) if error.text.contains(" large") && request.limit > 1 => {
                    request.limit /= 2;
                    continue;
                }
                reply => reply?.decode()?,
            };
            request.limit = PAGE_KEYS.min(request.limit * 2);
            if request.revision == 0 {
                request.revision = page.header.unwrap_or_default().revision;
            }
            for pair in &page.kvs {
                self.destination.call(patient(PUT), &self.put(pair)).await?;
                self.copied.set(self.copied.get() + 1);
            }
            match page.kvs.last().filter(|_| page.more) {
                Some(last) => request.key = [&last.key[..], &[0]].concat().into(),
                None => return Ok(request.revision),
            }
        }
    }

    async fn copy_changes(&self, events: &[Event]) -> Result {
        let revision = |event: &Event| event.kv.as_ref().map(|pair| pair.mod_revision);
        let revisions = events.chunk_by(|a, b| revision(a) == revision(b));
        for part in revisions.flat_map(|events| events.chunks(self.txn_ops)) {
            let success = part.iter().map(|event| self.operation(event)).collect();
            self.destination.call(TXN, &pb::TxnRequest { success, ..Default::default() }).await?;
            self.copied.set(self.copied.get() + part.len() as u64);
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

/// A mirror waits for a cluster that is down, unless `--command-timeout` is set.
const fn patient(method: Method) -> Method {
    Method { is_short: false, ..method }
}
