//! `member list`, `add`, `remove`, `update`, `promote` and `ok-to-stop`. As in etcd's tool, their errors are
//! printed without `Error:`.

use crate::tools::cli::failure::{BAD_ARGS, Failure, print_stderr};
use crate::tools::v2::command::{Command, Context};
use std::io::{self, Write as _};
use std::time::{Duration, Instant};

pub(super) const COMMAND: Command =
    Command::group("member", "member add, remove and list subcommands", SUBCOMMANDS);

const SUBCOMMANDS: &[Command] = &[
    Command::new("list", "enumerate existing cluster members", "", |context| Box::pin(list(context))),
    Command::write("add", "add a new member to the etcd cluster", "<name> <peerURL>", |context| {
        Box::pin(add(context))
    }),
    Command::write("remove", "remove an existing member from the etcd cluster", "<memberID>", |context| {
        Box::pin(remove(context))
    }),
    Command::write(
        "update",
        "update an existing member in the etcd cluster",
        "<memberID> <peerURLs>",
        |context| Box::pin(update(context)),
    ),
    Command::write("promote", "promote a non-voting member to a voter", "<memberID>", |context| {
        Box::pin(promote(context))
    }),
    Command::new(
        "ok-to-stop",
        "check whether the cluster keeps its quorum if this member stops",
        "<name or memberID>",
        |context| Box::pin(ok_to_stop(context)),
    ),
];

/// How long `promote` waits until the member has caught up with the log.
const PROMOTE_TIMEOUT: Duration = Duration::from_secs(30);

fn failure(error: impl std::fmt::Display) -> Failure {
    Failure::plain(BAD_ARGS, error)
}

async fn list(context: &Context<'_>) -> Result<(), Failure> {
    if !context.command.args.is_empty() {
        return Err(failure("No arguments accepted"));
    }
    let client = context.client().await?;
    let members = client.members().await.map_err(failure)?;
    let leader =
        client.leader().await.map_err(|error| failure(format_args!("Failed to get leader:  {error}")))?;
    let mut out = io::stdout();
    for member in members {
        let peer_urls = member.peer_urls.join(",");
        if member.name.is_empty() {
            writeln!(out, "{}[unstarted]: peerURLs={peer_urls}", member.id)?;
        } else {
            writeln!(
                out,
                "{}: name={} peerURLs={peer_urls} clientURLs={} isLeader={}{}",
                member.id,
                member.name,
                member.client_urls.join(","),
                member.id == leader.id,
                if member.is_learner { " isLearner=true" } else { "" }
            )?;
        }
    }
    Ok(())
}

async fn add(context: &Context<'_>) -> Result<(), Failure> {
    let [name, url] = context.command.args.as_slice() else {
        return Err(failure("Provide a name and a single member peerURL"));
    };
    let client = context.client().await?;
    let members = client.members().await.map_err(failure)?;
    // etcd's tool adds it, and prints an ETCD_INITIAL_CLUSTER with which the new member does not start.
    if let Some(other) = members.iter().find(|member| member.name == *name) {
        return Err(failure(format_args!(
            "The cluster has a member named {name}. If it is dead, remove it first: etcdctl member remove {}",
            other.id
        )));
    }
    let added = client.member_add(std::slice::from_ref(url)).await.map_err(failure)?;
    let mut out = io::stdout();
    writeln!(out, "Added member named {name} with ID {} to cluster", added.id)?;
    let members = client.members().await.map_err(failure)?;
    let cluster: Vec<String> = members
        .iter()
        .flat_map(|member| {
            let name = if member.id == added.id { name } else { &member.name };
            member.peer_urls.iter().map(move |url| format!("{name}={url}"))
        })
        .collect();
    writeln!(out, "\nETCD_NAME={name:?}")?;
    writeln!(out, "ETCD_INITIAL_CLUSTER={:?}", cluster.join(","))?;
    writeln!(out, "ETCD_INITIAL_CLUSTER_STATE=\"existing\"")?;
    Ok(())
}

async fn remove(context: &Context<'_>) -> Result<(), Failure> {
    let [id] = context.command.args.as_slice() else {
        return Err(failure("Provide a single member ID"));
    };
    let client = context.client().await?;
    let members = client
        .members()
        .await
        .map_err(|error| failure(format_args!("Error while verifying ID against known members: {error}")))?;
    if let Some(named) = members.iter().find(|member| member.name == *id) {
        print_stderr(format_args!(
            "Found a member named {}; if this is correct, please use its ID, eg:\n\tetcdctl member remove {}\n\
             For more details, read the documentation at https://github.com/etcd-io/etcd/blob/master/\
             Documentation/runtime-configuration.md#remove-a-member\n",
            named.name, named.id
        ));
    }
    if members.iter().all(|member| member.id != *id) {
        return Err(failure(format_args!("Couldn't find a member in the cluster with an ID of {id}.")));
    }
    client.member_remove(id).await.map_err(|error| Failure {
        stderr: format!("Received an error trying to remove member {id}: {error}"),
        ..Failure::client(BAD_ARGS, &error)
    })?;
    Ok(writeln!(io::stdout(), "Removed member {id} from cluster")?)
}

async fn update(context: &Context<'_>) -> Result<(), Failure> {
    let [id, urls] = context.command.args.as_slice() else {
        let usage = "Provide an ID and a list of comma separated peerURL \
                     (0xabcd http://example.com,http://example1.com)";
        return Err(failure(usage));
    };
    let urls: Vec<String> = urls.split(',').map(str::to_owned).collect();
    context.client().await?.member_update(id, &urls).await.map_err(failure)?;
    Ok(writeln!(io::stdout(), "Updated member with ID {id} in cluster")?)
}

/// Waits until the member has its vote, so that a script can continue with the next machine.
async fn promote(context: &Context<'_>) -> Result<(), Failure> {
    let [id] = context.command.args.as_slice() else {
        return Err(failure("Provide a single member ID"));
    };
    let client = context.client().await?;
    client.member_promote(id).await.map_err(failure)?;
    let deadline = Instant::now() + PROMOTE_TIMEOUT;
    while client.members().await.map_err(failure)?.iter().any(|member| member.id == *id && member.is_learner)
    {
        if Instant::now() >= deadline {
            return Err(failure(format_args!(
                "Member {id} has not caught up yet. It gets its vote as soon as it has."
            )));
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Ok(writeln!(io::stdout(), "Promoted member {id}")?)
}

/// Fails if the member must not be stopped now, so that scripts can wait.
async fn ok_to_stop(context: &Context<'_>) -> Result<(), Failure> {
    let [wanted] = context.command.args.as_slice() else {
        return Err(failure("Provide the name or the ID of a member"));
    };
    let client = context.client().await?;
    let members = client.members().await.map_err(failure)?;
    let Some(member) = members.iter().find(|member| member.id == *wanted || member.name == *wanted) else {
        return Err(failure(format_args!("There is no member {wanted}")));
    };
    let mut reason = "it has no client URL".to_owned();
    for url in &member.client_urls {
        match client.ok_to_stop(url).await {
            Ok(Ok(())) => return Ok(writeln!(io::stdout(), "ok to stop {wanted}")?),
            Ok(Err(refusal)) => return Err(failure(format_args!("Do not stop {wanted}: {refusal}"))),
            Err(error) => reason = error.to_string(),
        }
    }
    Err(failure(format_args!("Cannot ask {wanted}: {reason}")))
}
