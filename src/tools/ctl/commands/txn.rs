//! `txn`: reads a transaction from stdin.

use super::keys;
use crate::proto::v3::etcdserverpb as pb;
use crate::proto::v3::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use crate::proto::v3::etcdserverpb::request_op::Request;
use crate::proto::v3::etcdserverpb::response_op::Response;
use crate::tools::cli::flags::Flag;
use crate::tools::cli::surplus_input::has_more_lines;
use crate::tools::ctl::command::{Command, Context};
use crate::tools::ctl::error::{BAD_INPUT, Error, Result};
use crate::tools::ctl::line::Line;
use crate::tools::ctl::settings::Defaults;
use crate::tools::ctl::{go, methods};
use std::io::{BufRead as _, Read as _};

const NOTES: &str = "\
Stdin has three parts, and an empty line after each: the conditions, the requests that run if all conditions \
hold, and those that run otherwise. A request is a line with get, put or del. A condition compares the \
value, version, create, mod or lease of a key, with =, !=, < or >:

  mod(\"counter\") = \"7\"

  put counter \"new value\"

  get counter";

pub(super) const COMMAND: Command =
    Command::new("txn", 0..=0, "Run requests as one transaction", |context| Box::pin(run(context)))
        .flags(&[Flag::bool(&["interactive", "i"], "Print a prompt before each part")])
        .notes(NOTES);

async fn run(context: &Context<'_>) -> Result {
    let (cluster, mut printer) = (context.cluster().await?, context.printer());
    // Quotes and escapes make the text of a request up to four times as long.
    let mut input =
        std::io::stdin().lock().take((cluster.settings.request_bytes_max as u64).saturating_mul(8));
    let mut request = pb::TxnRequest::default();
    for (part, prompt) in
        ["compares:", "success requests (get, put, del):", "failure requests (get, put, del):"]
            .into_iter()
            .enumerate()
    {
        if context.line.flags.bool("interactive") {
            printer.say(&prompt)?;
        }
        loop {
            let mut line = Vec::new();
            input.read_until(b'\n', &mut line)?;
            // Input that was cut off must not run.
            if !line.ends_with(b"\n") {
                return Err(Error::new(
                    BAD_INPUT,
                    if input.limit() == 0 { "the input is too long" } else { "EOF" },
                ));
            }
            match (part, line.trim_ascii()) {
                (_, []) => break,
                (0, line) => {
                    request.compare.push(compare(line).ok_or_else(|| invalid("malformed comparison", line))?);
                }
                (1, line) => request.success.push(operation(line, context.defaults)?),
                (_, line) => request.failure.push(operation(line, context.defaults)?),
            }
        }
    }
    drop(input);
    if has_more_lines("") {
        return Err(Error::new(
            BAD_INPUT,
            "the input goes on after the third part; each empty line ends a part",
        ));
    }
    let reply = cluster.call(methods::TXN, &request).await?;
    if !printer.is_text() {
        return printer.encoded(&reply);
    }
    let response: pb::TxnResponse = reply.decode()?;
    printer.header(response.header);
    printer.field("Succeeded", &response.succeeded);
    if printer.is_simple() {
        printer.line(&if response.succeeded { "SUCCESS" } else { "FAILURE" });
    }
    for response in response.responses {
        if printer.is_simple() {
            printer.line(&"");
        }
        match &response.response {
            Some(Response::ResponseRange(found)) => keys::push_found(&mut printer, found),
            Some(Response::ResponsePut(put)) => keys::push_put(&mut printer, put),
            Some(Response::ResponseDeleteRange(deleted)) => keys::push_deleted(&mut printer, deleted),
            Some(Response::ResponseTxn(_)) | None => {}
        }
    }
    printer.flush()
}

fn invalid(what: &str, line: &[u8]) -> Error {
    Error::new(BAD_INPUT, format_args!("{what}: {}", String::from_utf8_lossy(line)))
}

/// Parses `TARGET("KEY") RELATION "VALUE"`.
fn compare(line: &[u8]) -> Option<pb::Compare> {
    let open = line.iter().position(|byte| *byte == b'(')?;
    let (key, rest) = go::unquote(line[open + 1..].trim_ascii_start())?;
    let rest = rest.strip_prefix(b")")?.trim_ascii_start();
    let (relation, rest) = rest.split_at(rest.iter().position(u8::is_ascii_whitespace)?);
    let (value, _) = go::unquote(rest.trim_ascii_start()).filter(|(_, surplus)| surplus.is_empty())?;
    let result = match relation {
        b"=" => CompareResult::Equal,
        b"!=" => CompareResult::NotEqual,
        b"<" => CompareResult::Less,
        b">" => CompareResult::Greater,
        _ => return None,
    };
    let number = |radix| go::parse_int(str::from_utf8(&value).ok()?, radix).ok();
    let (target, operand) = match &line[..open] {
        b"ver" | b"version" => (CompareTarget::Version, TargetUnion::Version(number(10)?)),
        b"c" | b"create" => (CompareTarget::Create, TargetUnion::CreateRevision(number(10)?)),
        b"m" | b"mod" => (CompareTarget::Mod, TargetUnion::ModRevision(number(10)?)),
        b"lease" => (CompareTarget::Lease, TargetUnion::Lease(number(16)?)),
        b"val" | b"value" => (CompareTarget::Value, TargetUnion::Value(value.into())),
        _ => return None,
    };
    Some(pb::Compare {
        result: result.into(),
        target: target.into(),
        key: key.into(),
        target_union: Some(operand),
        ..Default::default()
    })
}

fn operation(text: &[u8], defaults: Defaults<'_>) -> Result<pb::RequestOp> {
    let invalid = || invalid("invalid txn request", text);
    let words = go::words(text).ok_or_else(invalid)?;
    let (name, words) = words.split_first().ok_or_else(invalid)?;
    let parse = |command: &Command| {
        let line = Line::parse_input(command.flags, words).ok();
        line.filter(|line| command.counts.contains(&line.args.len())).ok_or_else(invalid)
    };
    let request = match name.as_slice() {
        b"get" => Request::RequestRange(keys::get_request(&parse(&keys::GET)?)?),
        b"put" => Request::RequestPut(keys::put_request(&parse(&keys::PUT)?, Vec::new())?),
        b"del" => Request::RequestDeleteRange(keys::del_request(&parse(&keys::DEL)?, defaults)?),
        _ => return Err(invalid()),
    };
    Ok(pb::RequestOp { request: Some(request) })
}
