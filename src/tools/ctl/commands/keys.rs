//! `get`, `put` and `del`. `txn` uses their requests and their output too.

use crate::embed::v3::Keys;
use crate::proto::v3::etcdserverpb as pb;
use crate::proto::v3::etcdserverpb::range_request::{SortOrder, SortTarget};
use crate::store::Key;
use crate::text::printable;
use crate::tools::cli::failure::print_stderr;
use crate::tools::cli::flags::Flag;
use crate::tools::ctl::cluster::Cluster;
use crate::tools::ctl::command::{Command, Context};
use crate::tools::ctl::error::{BAD_FEATURE, Error, FAILED, Result};
use crate::tools::ctl::go;
use crate::tools::ctl::line::Line;
use crate::tools::ctl::methods::{self, Reply};
use crate::tools::ctl::printer::{Format, Printer};
use crate::tools::ctl::settings::Defaults;
use crate::v3_client::{self, Call};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use std::io::Read as _;
use std::time::Duration;

/// The time in which a user of the edition can stop a `del` whose second argument was a mistake.
const RANGE_DELAY: Duration = Duration::from_secs(2);

pub(super) const PREFIX: Flag = Flag::bool(&["prefix"], "All keys that begin with KEY");
pub(super) const FROM_KEY: Flag = Flag::bool(&["from-key"], "KEY and all greater keys");
pub(super) const CONSISTENCY: Flag =
    Flag::text(&["consistency"], "l: linearizable. s: serializable, which may be stale").or("l");

pub(super) const GET: Command =
    Command::new("get KEY [END]", 1..=2, "Print a key, or the key range [KEY, END)", |context| {
        Box::pin(get(context))
    })
    .flags(&[
        PREFIX,
        FROM_KEY,
        Flag::bool(&["keys-only"], "Omit the values"),
        Flag::bool(&["print-value-only"], "Omit the keys"),
        Flag::bool(&["count-only"], "Only count the keys; needs -w fields"),
        Flag::int(&["limit"], "At most this many keys; 0 for all"),
        Flag::int(&["rev"], "Read the keys as they were at this revision"),
        Flag::text(&["sort-by"], "KEY, VALUE, VERSION, CREATE or MODIFY").or("KEY"),
        Flag::text(&["order"], "ASCEND or DESCEND").or("ASCEND"),
        Flag::int(&["min-create-rev"], "Omit keys that were created before this revision"),
        Flag::int(&["max-create-rev"], "Omit keys that were created after this revision"),
        Flag::int(&["min-mod-rev"], "Omit keys whose last change was before this revision"),
        Flag::int(&["max-mod-rev"], "Omit keys whose last change was after this revision"),
        CONSISTENCY,
        Flag::bool(&["stream"], "Stream the keys in chunks"),
    ]);

pub(super) const PUT: Command =
    Command::new("put KEY [VALUE]", 1..=2, "Set a key", |context| Box::pin(put(context)))
        .flags(&[
            Flag::text(&["lease"], "Attach the key to this lease (hexadecimal ID)"),
            Flag::bool(&["prev-kv"], "Print the previous key-value pair"),
            Flag::bool(&["ignore-value"], "Keep the key's current value"),
            Flag::bool(&["ignore-lease"], "Keep the key's current lease"),
        ])
        .notes("Without VALUE, the value is all of stdin. Write -- before a value that begins with a dash.");

pub(super) const DEL: Command =
    Command::new("del KEY [END]", 1..=2, "Delete a key, or the key range [KEY, END)", |context| {
        Box::pin(del(context))
    })
    .flags(&[
        PREFIX,
        FROM_KEY,
        Flag::bool(&["prev-kv"], "Print the deleted keys"),
        Flag::bool(&["range"], "Confirm that END is the end of a range, and not a second key"),
    ]);

/// Returns the start and the end of the range that `KEY [END]` and the flags describe.
pub(super) fn range(line: &Line, args: &[Bytes]) -> Result<(Bytes, Bytes)> {
    let keys = match (line.flags.bool("prefix"), line.flags.bool("from-key"), args) {
        (true, true, _) => return Err(Error::bad_args("--prefix and --from-key are mutually exclusive")),
        (true, false, [key]) => Keys::prefix(key),
        (false, true, [key]) => Keys::starting_at(key),
        (false, false, [key]) => Keys::from(key),
        (false, false, [key, end]) => return Ok((key.clone(), end.clone())),
        (false, false, _) => return Err(Error::bad_args("too many arguments: a range has a key and an end")),
        _ => return Err(Error::bad_args("too many arguments: --prefix and --from-key take one key")),
    };
    Ok((keys.key, keys.range_end))
}

pub(super) fn is_serializable(line: &Line) -> Result<bool> {
    match line.flags.text("consistency") {
        None | Some("l") => Ok(false),
        Some("s") => Ok(true),
        Some(other) => Err(Error::new(BAD_FEATURE, format_args!("unknown consistency flag {other:?}"))),
    }
}

pub(super) fn get_request(line: &Line) -> Result<pb::RangeRequest> {
    let (key, range_end) = range(line, &line.args)?;
    let (keys_only, count_only) = (line.flags.bool("keys-only"), line.flags.bool("count-only"));
    if keys_only && count_only {
        return Err(Error::bad_args("--keys-only and --count-only are mutually exclusive"));
    }
    let bad = |what, flag| Error::new(BAD_FEATURE, format_args!("bad sort {what} {}", line.option(flag)));
    let order = match line.option("order").to_uppercase().as_str() {
        "" => SortOrder::None,
        "ASCEND" => SortOrder::Ascend,
        "DESCEND" => SortOrder::Descend,
        _ => return Err(bad("order", "order")),
    };
    let target = match line.option("sort-by").to_uppercase().as_str() {
        "" | "KEY" => SortTarget::Key,
        "VALUE" => SortTarget::Value,
        "VERSION" => SortTarget::Version,
        "CREATE" => SortTarget::Create,
        "MODIFY" => SortTarget::Mod,
        _ => return Err(bad("target", "sort-by")),
    };
    // This is the order of all responses. Asking for it would make etcd read beyond the limit.
    let order = if (target, order) == (SortTarget::Key, SortOrder::Ascend) { SortOrder::None } else { order };
    let revision = |flag: &str| line.flags.int(flag).max(0);
    let bounds = |min, max| {
        if revision(max) > 0 && revision(min) > revision(max) {
            return Err(Error::new(BAD_FEATURE, format_args!("--{min} is greater than --{max}")));
        }
        Ok((revision(min), revision(max)))
    };
    let (min_create_revision, max_create_revision) = bounds("min-create-rev", "max-create-rev")?;
    let (min_mod_revision, max_mod_revision) = bounds("min-mod-rev", "max-mod-rev")?;
    Ok(pb::RangeRequest {
        key,
        range_end,
        limit: line.flags.int("limit"),
        revision: revision("rev"),
        sort_order: order.into(),
        sort_target: target.into(),
        serializable: is_serializable(line)?,
        keys_only,
        count_only,
        min_mod_revision,
        max_mod_revision,
        min_create_revision,
        max_create_revision,
    })
}

async fn get(context: &Context<'_>) -> Result {
    let (request, mut printer) = (get_request(&context.line)?, context.printer());
    if request.count_only && printer.format != Format::Fields {
        return Err(Error::bad_args("--count-only is only for `--write-out=fields`"));
    }
    if context.line.flags.bool("print-value-only") && !printer.is_simple() {
        return Err(Error::bad_args("print-value-only is only for `--write-out=simple`"));
    }
    let cluster = context.cluster().await?;
    let reply = if context.line.flags.bool("stream") {
        let method = methods::RANGE_STREAM;
        let read = cluster.within(cluster.limit(method), Box::pin(get_in_parts(&cluster, &request))).await;
        if let Err(error) = &read {
            cluster.explain(error, method.kind).await;
        }
        read?
    } else {
        cluster.call(methods::RANGE, &request).await?
    };
    if context.defaults.is_v2_tool
        && let Some((key, range_end)) = range_of_v2(&context.line)?
    {
        // For v3, `/app/` is not `/app`, and scripts rely on that.
        let falls_back =
            reply.decode::<pb::RangeResponse>()?.count == 0 && !context.line.args[0].starts_with(b"/");
        let path = printable(&String::from_utf8_lossy(&key)).into_owned();
        let count_only = request.count_only || !falls_back;
        match cluster.call(methods::RANGE, &pb::RangeRequest { key, range_end, count_only, ..request }).await
        {
            Ok(other) if falls_back => return print_found(&mut printer, &other),
            Ok(other) if other.decode::<pb::RangeResponse>()?.count > 0 => {
                print_stderr(format_args!("Warning: for 'set', this name means the existing key {path}"));
            }
            _ => {}
        }
    }
    print_found(&mut printer, &reply)
}

/// The keys that `set` of the same tool writes under these names, if they are other ones.
fn range_of_v2(line: &Line) -> Result<Option<(Bytes, Bytes)>> {
    let paths: Vec<Bytes> = match &line.args[..] {
        _ if line.flags.bool("from-key") => return Ok(None),
        [name] if !line.flags.bool("prefix") => vec![Bytes::copy_from_slice(Key::parse(name).as_bytes())],
        names @ [first, ..] if !first.is_empty() && !first.starts_with(b"/") => {
            names.iter().map(|name| [b"/", &name[..]].concat().into()).collect()
        }
        _ => return Ok(None),
    };
    (paths != line.args).then(|| range(line, &paths)).transpose()
}

async fn get_in_parts(cluster: &Cluster, request: &pb::RangeRequest) -> Result<Reply> {
    let call = Call::new(methods::RANGE_STREAM.path, methods::RANGE_STREAM.kind, request);
    let (first, rest) = cluster.open(&call, None).await?;
    let (mut parts, mut all) = (stream::iter([Ok(first)]).chain(rest), pb::RangeResponse::default());
    while let Some(part) = parts.next().await {
        let part = v3_client::decode::<pb::RangeStreamResponse>(part?)?.range_response.unwrap_or_default();
        all.kvs.extend(part.kvs);
        // Only the last part has these.
        (all.header, all.more, all.count) = (part.header, part.more, part.count);
    }
    if all.header.is_none() {
        return Err(Error::new(FAILED, "the response is incomplete"));
    }
    Ok(Reply::new(methods::RANGE, &all))
}

/// Prints the response of a range.
pub(super) fn print_found(printer: &mut Printer, reply: &Reply) -> Result {
    if !printer.is_text() {
        return printer.encoded(reply);
    }
    push_found(printer, &reply.decode()?);
    printer.flush()
}

pub(super) fn push_found(printer: &mut Printer, response: &pb::RangeResponse) {
    printer.header(response.header);
    for pair in &response.kvs {
        printer.pair("", pair);
    }
    printer.field("More", &response.more);
    printer.field("Count", &response.count);
}

/// `input` is the value if the line has none.
pub(super) fn put_request(line: &Line, input: Vec<u8>) -> Result<pb::PutRequest> {
    let ignore_value = line.flags.bool("ignore-value");
    let value = match line.args.get(1) {
        Some(_) if ignore_value => return Err(Error::bad_args("put takes no value with --ignore-value")),
        Some(value) => value.clone(),
        None if input.is_empty() && !ignore_value => {
            return Err(Error::bad_args("put needs a value, as its second argument or on stdin"));
        }
        None => input.into(),
    };
    let lease = go::parse_int(line.flags.text("lease").unwrap_or("0"), 16);
    Ok(pb::PutRequest {
        key: line.args[0].clone(),
        value,
        lease: lease
            .map_err(|why| Error::bad_args(format_args!("bad lease ID ({why}), expecting ID in Hex")))?,
        prev_kv: line.flags.bool("prev-kv"),
        ignore_value,
        ignore_lease: line.flags.bool("ignore-lease"),
    })
}

async fn put(context: &Context<'_>) -> Result {
    let (line, mut printer, mut input) = (&context.line, context.printer(), Vec::new());
    let cluster = context.cluster().await?;
    if line.args.len() == 1 && !line.flags.bool("ignore-value") {
        // A longer value is refused, so endless input does not fill the memory.
        let limit = cluster.settings.request_bytes_max as u64;
        std::io::stdin().take(limit.saturating_add(1)).read_to_end(&mut input)?;
    }
    let reply = cluster.call(methods::PUT, &put_request(line, input)?).await?;
    if !printer.is_text() {
        return printer.encoded(&reply);
    }
    push_put(&mut printer, &reply.decode()?);
    printer.flush()
}

pub(super) fn push_put(printer: &mut Printer, response: &pb::PutResponse) {
    printer.header(response.header);
    if printer.is_simple() {
        printer.line(&"OK");
    }
    if let Some(previous) = &response.prev_kv {
        printer.pair("Prev", previous);
    }
}

pub(super) fn del_request(line: &Line, defaults: Defaults<'_>) -> Result<pb::DeleteRangeRequest> {
    let (key, range_end) = range(line, &line.args)?;
    if line.args.len() > 1 && !line.flags.bool("range") {
        // etcd's runbooks and tests delete ranges without the flag.
        if !defaults.is_edition {
            let [key, end] = [&key, &range_end].map(|key| go::quote(key));
            let text =
                format!("del takes one key. To delete all keys from {key} to before {end}, add --range");
            return Err(Error::bad_args(text));
        }
        print_stderr(format_args!(
            "Warning: in {} seconds, all keys from {} to before {} will be deleted. --range does so at once.",
            RANGE_DELAY.as_secs(),
            go::quote(&key),
            go::quote(&range_end)
        ));
        std::thread::sleep(RANGE_DELAY);
    }
    Ok(pb::DeleteRangeRequest { key, range_end, prev_kv: line.flags.bool("prev-kv") })
}

async fn del(context: &Context<'_>) -> Result {
    let reply = context.call(methods::DELETE_RANGE, &del_request(&context.line, context.defaults)?).await?;
    let mut printer = context.printer();
    if !printer.is_text() {
        return printer.encoded(&reply);
    }
    push_deleted(&mut printer, &reply.decode()?);
    printer.flush()
}

pub(super) fn push_deleted(printer: &mut Printer, response: &pb::DeleteRangeResponse) {
    printer.header(response.header);
    printer.field("Deleted", &response.deleted);
    if printer.is_simple() {
        printer.line(&response.deleted);
    }
    for previous in &response.prev_kvs {
        printer.pair("Prev", previous);
    }
}
