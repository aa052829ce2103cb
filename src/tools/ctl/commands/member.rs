//! `member`: lists and changes the members of the cluster.

use super::keys;
use crate::proto::v3::etcdserverpb as pb;
use crate::tools::cli::flags::Flag;
use crate::tools::ctl::command::{Command, Context};
use crate::tools::ctl::error::{Error, Result};
use crate::tools::ctl::go;
use crate::tools::ctl::methods::{self, Reply};
use crate::tools::ctl::printer::Format;

const PEER_URLS: Flag = Flag::text(&["peer-urls"], "The member's peer URLs, separated by commas");

pub(super) const COMMAND: Command = Command::group("member", "Manage cluster membership", COMMANDS);

const COMMANDS: &[Command] = &[
    Command::new("list", 0..=0, "Print the members", |context| Box::pin(list(context)))
        .flags(&[keys::CONSISTENCY]),
    Command::new("add NAME", 1..=1, "Add a member, and print its settings", |context| Box::pin(add(context)))
        .flags(&[
            PEER_URLS,
            Flag::bool(&["learner"], "Add it as a learner, which does not vote until it is promoted"),
        ]),
    Command::new("promote ID", 1..=1, "Promote a learner to a voter", |context| Box::pin(promote(context))),
    Command::new("update ID", 1..=1, "Update a member's peer URLs", |context| Box::pin(update(context)))
        .flags(&[PEER_URLS]),
    Command::new("remove ID", 1..=1, "Remove a member", |context| Box::pin(remove(context))),
];

fn id(context: &Context<'_>) -> Result<u64> {
    go::parse_id(context.line.text(0)?)
        .map_err(|why| Error::bad_args(format_args!("bad member ID arg ({why}), expecting ID in Hex")))
}

fn peer_urls(context: &Context<'_>) -> Result<Vec<String>> {
    match context.line.option("peer-urls") {
        "" => Err(Error::bad_args("member peer urls not provided")),
        urls => Ok(urls.split(',').map(str::to_owned).collect()),
    }
}

fn print_change(context: &Context<'_>, reply: &Reply, id: u64, change: &str) -> Result {
    // The header is the first field of each response.
    let cluster = reply.decode::<pb::CompactionResponse>()?.header.unwrap_or_default().cluster_id;
    context.printer().summary(reply, &format_args!("Member {id:16x} {change} cluster {cluster:16x}"))
}

async fn list(context: &Context<'_>) -> Result {
    let request = pb::MemberListRequest { linearizable: !keys::is_serializable(&context.line)? };
    let (reply, mut printer) = (context.call(methods::MEMBER_LIST, &request).await?, context.printer());
    let pb::MemberListResponse { header, members } = reply.decode()?;
    match printer.format {
        Format::Json | Format::Protobuf => printer.encoded(&reply),
        Format::Simple | Format::Table => {
            let rows: Vec<_> = members.into_iter().map(row).collect();
            printer.rows(&["ID", "STATUS", "NAME", "PEER ADDRS", "CLIENT ADDRS", "IS LEARNER"], &rows)
        }
        Format::Fields => {
            printer.header(header);
            for member in members {
                printer.id_field("ID", member.id);
                printer.quoted_field("Name", member.name.as_bytes());
                for (name, urls) in [("PeerURL", member.peer_ur_ls), ("ClientURL", member.client_ur_ls)] {
                    for url in urls {
                        printer.quoted_field(name, url.as_bytes());
                    }
                }
                printer.field("IsLearner", &member.is_learner);
                printer.line(&"");
            }
            printer.flush()
        }
    }
}

fn row(member: pb::Member) -> Vec<String> {
    vec![
        format!("{:x}", member.id),
        if member.name.is_empty() { "unstarted" } else { "started" }.to_owned(),
        member.name,
        member.peer_ur_ls.join(","),
        member.client_ur_ls.join(","),
        member.is_learner.to_string(),
    ]
}

async fn add(context: &Context<'_>) -> Result {
    let (name, is_learner) = (context.line.text(0)?, context.line.flags.bool("learner"));
    let request = pb::MemberAddRequest { peer_ur_ls: peer_urls(context)?, is_learner };
    let (reply, mut printer) = (context.call(methods::MEMBER_ADD, &request).await?, context.printer());
    let response: pb::MemberAddResponse = reply.decode()?;
    let added = response.member.unwrap_or_default();
    print_change(
        context,
        &reply,
        added.id,
        if added.is_learner { "added as learner to" } else { "added to" },
    )?;
    if !printer.is_simple() {
        return Ok(());
    }
    let mut all = Vec::new();
    for member in &response.members {
        let name = if member.id == added.id { name } else { &member.name };
        all.extend(member.peer_ur_ls.iter().map(|url| format!("{name}={url}")));
    }
    printer.line(&"");
    for (variable, value) in [
        ("NAME", name),
        ("INITIAL_CLUSTER", &all.join(",")),
        ("INITIAL_ADVERTISE_PEER_URLS", context.line.option("peer-urls")),
        ("INITIAL_CLUSTER_STATE", "existing"),
    ] {
        printer.line(&format_args!("ETCD_{variable}={}", go::quote(value.as_bytes())));
    }
    printer.flush()
}

async fn promote(context: &Context<'_>) -> Result {
    let id = id(context)?;
    let reply = context.call(methods::MEMBER_PROMOTE, &pb::MemberPromoteRequest { id }).await?;
    print_change(context, &reply, id, "promoted in")
}

async fn update(context: &Context<'_>) -> Result {
    let request = pb::MemberUpdateRequest { id: id(context)?, peer_ur_ls: peer_urls(context)? };
    print_change(context, &context.call(methods::MEMBER_UPDATE, &request).await?, request.id, "updated in")
}

async fn remove(context: &Context<'_>) -> Result {
    let id = id(context)?;
    let reply = context.call(methods::MEMBER_REMOVE, &pb::MemberRemoveRequest { id }).await?;
    print_change(context, &reply, id, "removed from")
}
