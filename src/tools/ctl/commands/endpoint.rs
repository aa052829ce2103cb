//! `endpoint`: asks each endpoint about itself.

use crate::net::target_member::{self, Listed, Way};
use crate::proto::v3::etcdserverpb as pb;
use crate::tools::cli::failure::print_stderr;
use crate::tools::cli::flags::Flag;
use crate::tools::ctl::cluster::Cluster;
use crate::tools::ctl::command::{Command, Context};
use crate::tools::ctl::error::{BAD_CONNECTION, Error, FAILED, Result};
use crate::tools::ctl::methods::{self, Method, Reply};
use crate::tools::ctl::printer::{Format, Printer};
use crate::tools::ctl::{go, json};
use futures_util::future::join_all;
use std::time::Instant;

pub(super) const CLUSTER: Flag = Flag::bool(&["cluster"], "Use the client URLs of all members as endpoints");

pub(super) const COMMAND: Command =
    Command::group("endpoint", "Inspect each endpoint", COMMANDS).flags(&[CLUSTER]);

const COMMANDS: &[Command] = &[
    Command::new("health", 0..=0, "Check that each endpoint serves reads and has no alarm", |context| {
        Box::pin(health(context))
    }),
    Command::new("status", 0..=0, "Print each endpoint's version, size and Raft state", |context| {
        Box::pin(status(context))
    })
    .notes("-w table shows the column names."),
    Command::new("hashkv", 0..=0, "Print a hash of each endpoint's keys", |context| Box::pin(hash(context)))
        .flags(&[Flag::int(&["rev"], "The revision of the keys; 0 for the latest")]),
];

const STATUS_TITLES: [&str; 16] = [
    "ENDPOINT",
    "ID",
    "VERSION",
    "STORAGE VERSION",
    "DB SIZE",
    "IN USE",
    "PERCENTAGE NOT IN USE",
    "QUOTA",
    "IS LEADER",
    "IS LEARNER",
    "RAFT TERM",
    "RAFT INDEX",
    "RAFT APPLIED INDEX",
    "ERRORS",
    "DOWNGRADE TARGET VERSION",
    "DOWNGRADE ENABLED",
];

/// Returns the name of each endpoint, and a client for only that one.
pub(super) async fn each(context: &Context<'_>) -> Result<Vec<(String, Cluster)>> {
    let cluster = context.cluster().await?;
    if context.line.flags.bool("cluster") {
        let ways = ways_to_members(&cluster).await?;
        return ways.into_iter().map(|(label, way)| Ok((label, cluster.on_way(&way)?))).collect();
    }
    cluster
        .endpoints
        .iter()
        .map(|endpoint| Ok((endpoint.name.clone(), cluster.only(&endpoint.name)?)))
        .collect()
}

/// Returns the ways to all members, each with its label.
pub(super) async fn ways_to_members(cluster: &Cluster) -> Result<Vec<(String, Way)>> {
    let reply = cluster.call(methods::MEMBER_LIST, &pb::MemberListRequest { linearizable: true }).await;
    let reply = reply.map_err(|error| {
        let text = format!("failed to fetch endpoints from etcd cluster member list: {}", error.text);
        Error::new(FAILED, if error.exit_code == BAD_CONNECTION { error.text } else { text })
    })?;
    let pb::MemberListResponse { header, members } = reply.decode()?;
    let answering = members.iter().find(|member| Some(member.id) == header.map(|header| header.member_id));
    let endpoint =
        answering.and_then(|member| member.client_ur_ls.first()).unwrap_or(&cluster.endpoints[0].name);

    let listed: Vec<_> = members
        .iter()
        .map(|it| Listed {
            id: it.id,
            name: &it.name,
            is_learner: it.is_learner,
            client_urls: &it.client_ur_ls,
        })
        .collect();
    let ways = members.iter().zip(target_member::ways(&listed, endpoint));
    Ok(ways.flat_map(|(member, ways)| ways.into_iter().map(|way| (way.label(&member.name), way))).collect())
}

/// Returns how long a read took, and the problem of the member or an empty text.
async fn examine(member: &Cluster) -> (String, String) {
    let started = Instant::now();
    let read =
        member.call(methods::RANGE, &pb::RangeRequest { key: "health".into(), ..Default::default() }).await;
    let took = go::duration(started.elapsed());
    match read {
        Err(error) if error.exit_code == BAD_CONNECTION => return (String::new(), error.text),
        // A refusal also shows that the member works.
        Err(error) if !error.is("permission denied") => return (took, error.text),
        _ => {}
    }
    let alarms = member.call(methods::ALARM, &()).await.and_then(|reply| reply.decode::<pb::AlarmResponse>());
    let Ok(pb::AlarmResponse { alarms, .. }) = alarms else {
        return (took, "Unable to fetch the alarm list".to_owned());
    };
    let names: Vec<&str> = alarms.iter().map(|alarm| alarm.alarm().as_str_name()).collect();
    (took, if names.is_empty() { String::new() } else { format!("Active Alarm(s): {} ", names.join(" ")) })
}

async fn health(context: &Context<'_>) -> Result {
    let (members, mut printer) = (each(context).await?, context.printer());
    let found = join_all(members.iter().map(|(_, member)| examine(member))).await;
    let (mut rows, mut objects) = (Vec::new(), Vec::new());
    for ((name, _), (took, problem)) in members.iter().zip(&found) {
        let is_healthy = problem.is_empty();
        match printer.format {
            Format::Simple if is_healthy => {
                printer.say(&format_args!(
                    "{name} is healthy: successfully committed proposal: took = {took}"
                ))?;
            }
            Format::Simple => {
                print_stderr(format_args!("{name} is unhealthy: failed to commit proposal: {problem}"));
            }
            Format::Fields => {
                printer.quoted_field("Endpoint", name.as_bytes());
                printer.field("Health", &is_healthy);
                printer.field("Took", took);
                printer.field("Error", problem);
                printer.say(&"")?;
            }
            Format::Table => {
                rows.push(vec![name.clone(), is_healthy.to_string(), took.clone(), problem.clone()]);
            }
            Format::Json => {
                let error =
                    if is_healthy { String::new() } else { format!(r#","error":{}"#, json::string(problem)) };
                let name = json::string(name);
                objects
                    .push(format!(r#"{{"endpoint":{name},"health":{is_healthy},"took":"{took}"{error}}}"#));
            }
            Format::Protobuf => return Err(printer.unsupported()),
        }
    }
    match printer.format {
        Format::Table => printer.rows(&["ENDPOINT", "HEALTH", "TOOK", "ERROR"], &rows)?,
        Format::Json => printer.say(&json::list(&objects))?,
        _ => {}
    }
    if found.iter().any(|(_, problem)| !problem.is_empty()) {
        return Err(Error::new(FAILED, "unhealthy cluster"));
    }
    Ok(())
}

/// How the responses of `status` or `hashkv` are printed.
struct Report {
    /// What a message calls a response.
    noun: &'static str,
    json_name: &'static str,
    titles: &'static [&'static str],
    /// Adds the fields of a response, and returns its row.
    describe: fn(&mut Printer, &str, &Reply) -> Result<Vec<String>>,
}

async fn report(context: &Context<'_>, method: Method, revision: i64, report: Report) -> Result {
    let (members, mut printer) = (each(context).await?, context.printer());
    // Without a revision, this is also the request of `Status`.
    let request = pb::HashKvRequest { revision };
    let replies = join_all(members.iter().map(|(_, member)| member.call(method, &request))).await;
    let (mut rows, mut objects, mut outcome) = (Vec::new(), Vec::new(), Ok(()));
    for ((name, _), reply) in members.iter().zip(replies) {
        match reply {
            Ok(reply) if printer.format == Format::Json => {
                let (name, response) = (json::string(name), json::reply(&reply, false)?);
                objects.push(format!(r#"{{"Endpoint":{name},"{}":{response}}}"#, report.json_name));
            }
            Ok(reply) => {
                rows.push((report.describe)(&mut printer, name, &reply)?);
                if printer.format == Format::Fields {
                    printer.line(&"");
                }
            }
            Err(error) => {
                print_stderr(format_args!(
                    "Failed to get the {} of endpoint {name} ({})",
                    report.noun, error.text
                ));
                outcome = Err(Error::new(error.exit_code, ""));
            }
        }
    }
    match printer.format {
        Format::Simple | Format::Table => printer.rows(report.titles, &rows)?,
        Format::Json => printer.say(&json::list(&objects))?,
        Format::Fields => printer.flush()?,
        Format::Protobuf => return Err(printer.unsupported()),
    }
    outcome
}

async fn status(context: &Context<'_>) -> Result {
    let form =
        Report { noun: "status", json_name: "Status", titles: &STATUS_TITLES, describe: describe_status };
    report(context, methods::STATUS, 0, form).await
}

fn describe_status(printer: &mut Printer, name: &str, reply: &Reply) -> Result<Vec<String>> {
    let status: pb::StatusResponse = reply.decode()?;
    let (id, downgrade) =
        (status.header.unwrap_or_default().member_id, status.downgrade_info.unwrap_or_default());
    printer.header(status.header);
    printer.quoted_field("Version", status.version.as_bytes());
    printer.quoted_field("StorageVersion", status.storage_version.as_bytes());
    printer.field("DBSize", &status.db_size);
    printer.field("DBSizeInUse", &status.db_size_in_use);
    printer.field("DBSizeQuota", &status.db_size_quota);
    printer.field("Leader", &status.leader);
    printer.field("IsLearner", &status.is_learner);
    printer.field("RaftIndex", &status.raft_index);
    printer.field("RaftAppliedIndex", &status.raft_applied_index);
    printer.field("Errors", &format_args!("[{}]", status.errors.join(" ")));
    printer.quoted_field("Endpoint", name.as_bytes());
    printer.quoted_field("DowngradeTargetVersion", downgrade.target_version.as_bytes());
    printer.field("DowngradeEnabled", &downgrade.enabled);
    let used = (i128::from(status.db_size_in_use) * 100).checked_div(status.db_size.into()).unwrap_or(100);
    Ok(vec![
        name.to_owned(),
        format!("{id:x}"),
        status.version,
        status.storage_version,
        go::size(status.db_size.unsigned_abs()),
        go::size(status.db_size_in_use.unsigned_abs()),
        format!("{}%", 100 - used),
        go::size(status.db_size_quota.max(0).unsigned_abs()),
        (status.leader == id).to_string(),
        status.is_learner.to_string(),
        status.raft_term.to_string(),
        status.raft_index.to_string(),
        status.raft_applied_index.to_string(),
        status.errors.join(", "),
        downgrade.target_version,
        downgrade.enabled.to_string(),
    ])
}

async fn hash(context: &Context<'_>) -> Result {
    let titles = &["ENDPOINT", "HASH", "HASH REVISION"];
    let form = Report { noun: "hash", json_name: "HashKV", titles, describe: describe_hash };
    report(context, methods::HASH_KV, context.line.flags.int("rev"), form).await
}

fn describe_hash(printer: &mut Printer, name: &str, reply: &Reply) -> Result<Vec<String>> {
    let pb::HashKvResponse { header, hash, hash_revision, .. } = reply.decode()?;
    printer.header(header);
    printer.quoted_field("Endpoint", name.as_bytes());
    printer.field("Hash", &hash);
    printer.field("HashRevision", &hash_revision);
    Ok(vec![name.to_owned(), hash.to_string(), hash_revision.to_string()])
}
