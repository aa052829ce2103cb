//! `alarm`, `compaction`, `defrag` and `move-leader`.

use super::endpoint;
use crate::net::target_member::Addressee;
use crate::proto::v3::etcdserverpb as pb;
use crate::proto::v3::etcdserverpb::alarm_request::AlarmAction;
use crate::tools::cli::failure::print_stderr;
use crate::tools::cli::flags::Flag;
use crate::tools::ctl::cluster::Cluster;
use crate::tools::ctl::command::{Command, Context};
use crate::tools::ctl::error::{Error, FAILED, Result};
use crate::tools::ctl::go;
use crate::tools::ctl::methods::{self, Reply};
use std::time::Instant;

pub(super) const ALARM: Command =
    Command::group("alarm", "List or disarm alarms, such as NOSPACE", ALARM_COMMANDS);

const ALARM_COMMANDS: &[Command] = &[
    Command::new("list", 0..=0, "Print the alarms", |context| {
        Box::pin(async { print_alarms(context, &context.call(methods::ALARM, &()).await?) })
    }),
    Command::new("disarm", 0..=0, "Disarm all alarms, and print them", |context| Box::pin(disarm(context))),
];

pub(super) const COMPACTION: Command =
    Command::new("compaction REVISION", 1..=1, "Compact the history before a revision", |context| {
        Box::pin(compact(context))
    })
    .flags(&[Flag::bool(&["physical"], "Wait until the member has removed it")]);

pub(super) const DEFRAG: Command =
    Command::new("defrag", 0..=0, "Release unused disk space on each endpoint", |context| {
        Box::pin(defragment(context))
    })
    .flags(&[endpoint::CLUSTER]);

pub(super) const MOVE_LEADER: Command =
    Command::new("move-leader ID", 1..=1, "Transfer leadership to another member", |context| {
        Box::pin(move_leader(context))
    })
    .notes("The current leader must be one of the endpoints, unless it serves only its own machine.");

async fn disarm(context: &Context<'_>) -> Result {
    let (cluster, mut ended) = (context.cluster().await?, pb::AlarmResponse::default());
    let active: pb::AlarmResponse = cluster.call(methods::ALARM, &()).await?.decode()?;
    for pb::AlarmMember { member_id, alarm } in active.alarms {
        let request = pb::AlarmRequest { action: AlarmAction::Deactivate.into(), member_id, alarm };
        let reply = cluster.call(methods::DISARM, &request).await?;
        ended.alarms.extend(reply.decode::<pb::AlarmResponse>()?.alarms);
    }
    print_alarms(context, &Reply::new(methods::ALARM, &ended))
}

fn print_alarms(context: &Context<'_>, reply: &Reply) -> Result {
    let mut printer = context.printer();
    if !printer.is_text() {
        return printer.encoded(reply);
    }
    let response: pb::AlarmResponse = reply.decode()?;
    printer.header(response.header);
    for alarm in response.alarms {
        let (id, name) = (alarm.member_id, alarm.alarm().as_str_name());
        printer.id_field("MemberID", id);
        printer.field("AlarmType", &name);
        printer.line(&match id {
            _ if !printer.is_simple() => String::new(),
            0 => format!("alarm:{name}"),
            _ => format!("memberID:{id} alarm:{name}"),
        });
    }
    printer.flush()
}

async fn compact(context: &Context<'_>) -> Result {
    let revision = go::parse_int(context.line.text(0)?, 10).map_err(|why| Error::new(FAILED, why))?;
    let physical = context.line.flags.bool("physical");
    context.call(methods::COMPACT, &pb::CompactionRequest { revision, physical }).await?;
    context.printer().say(&format_args!("compacted revision {revision}"))
}

/// One endpoint after the other, because an etcd serves nothing meanwhile.
async fn defragment(context: &Context<'_>) -> Result {
    let mut outcome = Ok(());
    for (name, member) in endpoint::each(context).await? {
        let started = Instant::now();
        let done = member.call(methods::DEFRAGMENT, &()).await;
        let text = format!("etcd member[{name}]. took {}", go::duration(started.elapsed()));
        match done {
            Ok(_) => context.printer().say(&format_args!("Finished defragmenting {text}"))?,
            Err(error) => {
                print_stderr(format_args!("Failed to defragment {text}. ({})", error.text));
                outcome = Err(Error::new(error.exit_code, ""));
            }
        }
    }
    outcome
}

async fn move_leader(context: &Context<'_>) -> Result {
    let target_id = go::parse_id(context.line.text(0)?).map_err(Error::bad_args)?;
    let order = async |member: &Cluster, leader: u64| {
        let reply = member.call(methods::MOVE_LEADER, &pb::MoveLeaderRequest { target_id }).await?;
        context.printer().summary(&reply, &format!("Leadership transferred from {leader:x} to {target_id:x}"))
    };
    let (members, mut known_leader) = (endpoint::each(context).await?, 0);
    for (_, member) in &members {
        let pb::StatusResponse { header, leader, .. } = member.call(methods::STATUS, &()).await?.decode()?;
        if header.unwrap_or_default().member_id == leader {
            return order(member, leader).await;
        }
        known_leader = leader;
    }

    // A leader without a URL of its own cannot be one of the endpoints.
    if known_leader != 0 {
        let (cluster, wanted) = (context.cluster().await?, Addressee { id: known_leader, shares_url: true });
        if let Some((_, way)) =
            endpoint::ways_to_members(&cluster).await?.iter().find(|(_, way)| way.addressee == wanted)
        {
            return order(&cluster.on_way(way)?, known_leader).await;
        }
    }
    let names: Vec<&str> = members.iter().map(|(name, _)| name.as_str()).collect();
    Err(Error::bad_args(format_args!("no leader endpoint given at [{}]", names.join(" "))))
}
