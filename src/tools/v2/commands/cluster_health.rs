//! `cluster-health`: checks the health of every member, and that all of them are one cluster.

use crate::net::bootstrap;
use crate::net::target_member::Way;
use crate::text::printable;
use crate::tools::cli::failure::{Failure, NOT_HEALTHY, SERVER_ERROR};
use crate::tools::cli::flags::Flag;
use crate::tools::v2::command::{Command, Context};
use crate::tools::v2::connect;
use crate::v2_client::{Client, Error, FailureKind, Member};
use bytes::Bytes;
use futures_util::future::join_all;
use reqwest::Method;
use serde::Deserialize;
use std::collections::BTreeSet;
use std::io::{self, Write as _};
use std::time::Duration;

/// Time between two checks with `--forever`.
const INTERVAL: Duration = Duration::from_secs(10);

/// How long members must disagree. After an election or a change of the members, they do so for a moment.
const DISAGREEMENT: Duration = Duration::from_secs(2);

/// How long an endpoint may take to show its bootstrap.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) const COMMAND: Command =
    Command::new("cluster-health", "check the health of the etcd cluster", "", |context| {
        Box::pin(run(context))
    })
    .uses_args(0)
    .flags(&[Flag::bool(&["forever", "f"], "forever check the health every 10 second until CTRL+C")]);

async fn run(context: &Context<'_>) -> Result<(), Failure> {
    let client = context.unsynced_client().await?;
    let members = match client.members_with_ways().await {
        Ok(members) => members,
        Err(error) => {
            writeln!(io::stdout(), "cluster may be unhealthy: failed to list members")?;
            return Err(Failure::client(SERVER_ERROR, &error));
        }
    };
    if !context.command.bool("forever") {
        let healthy = check(&client, &members).await?;
        return if healthy { Ok(()) } else { Err(Failure::silent(NOT_HEALTHY)) };
    }
    connect::follow_members(context.globals, &client);
    tokio::select! {
        outcome = check_forever(&client, members) => outcome,
        _ = tokio::signal::ctrl_c() => Ok(()),
    }
}

async fn check_forever(client: &Client, mut members: Vec<(Member, Vec<Way>)>) -> Result<(), Failure> {
    loop {
        check(client, &members).await?;
        writeln!(io::stdout(), "\nnext check after 10 second...\n")?;
        tokio::time::sleep(INTERVAL).await;
        members = client.members_with_ways().await.unwrap_or(members);
    }
}

/// Checks all members and prints the results. Returns whether all are healthy.
async fn check(client: &Client, members: &[(Member, Vec<Way>)]) -> Result<bool, Failure> {
    // The list has no client URLs for a standby that is gone. The cluster does not need it, and drops it by itself.
    let (gone, members): (Vec<_>, Vec<_>) =
        members.iter().partition(|(member, ways)| ways.is_empty() && !member.name.is_empty());
    for (Member { id, .. }, _) in gone {
        writeln!(io::stdout(), "member {id} is a standby that serves no clients")?;
    }

    let (mut healthy, mut answering, mut has_other_cluster) = (0, Vec::new(), false);
    for (member, ways) in &members {
        if let Some((asked, is_healthy)) = check_member(client, member, ways, &mut has_other_cluster).await? {
            healthy += usize::from(is_healthy);
            answering.push(asked);
        }
    }
    // The member that was asked for the list may know nothing of the other endpoints.
    let is_listed = |url: &String| members.iter().any(|(member, _)| member.client_urls.contains(url));
    let unlisted = client.endpoint_names().into_iter().filter(|url| !is_listed(url));
    answering.extend(unlisted.map(|url| Asked { client: client.clone(), label: url.clone(), url }));
    let has_twins = are_twins(&answering).await?;
    if is_split(&answering).await? || has_twins || has_other_cluster {
        writeln!(
            io::stdout(),
            "cluster is split: there seem to be two clusters, see SPLIT in deploy/repair.md"
        )?;
        return Ok(false);
    }
    let state = match healthy {
        all if all == members.len() => "healthy",
        0 => "unavailable",
        _ => "degraded",
    };
    writeln!(io::stdout(), "cluster is {state}")?;
    Ok(healthy == members.len())
}

/// A member or an endpoint that answers.
struct Asked {
    client: Client,
    url: String,
    /// What messages call it.
    label: String,
}

/// Checks one member. Returns the first way on which it answers, and whether it is healthy.
/// Sets `has_other_cluster` if one of its URLs leads to another cluster.
async fn check_member(
    client: &Client,
    member: &Member,
    ways: &[Way],
    has_other_cluster: &mut bool,
) -> io::Result<Option<(Asked, bool)>> {
    let (mut out, id) = (io::stdout(), &member.id);
    if ways.is_empty() {
        writeln!(out, "member {id} is unreachable: no available published client urls")?;
        return Ok(None);
    }
    for way in ways {
        let (shown, label) = (printable(&way.url), way.label(&member.name));
        let checked = async {
            let client = client.on_way(way)?;
            Ok((client.health(&way.url).await?, client))
        };
        match checked.await {
            Ok((is_healthy, client)) => {
                let state = if is_healthy { "healthy" } else { "unhealthy" };
                writeln!(out, "member {id} is {state}: got {state} result from {}", printable(&label))?;
                return Ok(Some((Asked { client, url: way.url.clone(), label }, is_healthy)));
            }
            Err(error) => {
                let reason = reason(&shown, &error);
                *has_other_cluster |= error.count_failures(FailureKind::OtherCluster) > 0;
                writeln!(out, "failed to check the health of member {id} on {shown}: {reason}")?;
                // A member that has lost its data can be suspended before its second cluster has a bootstrap.
                if error.count_failures(FailureKind::NoCluster) > 0
                    && let Ok(client) = client.on_way_to_any_cluster(way)
                    && view(&Asked { client, url: way.url.clone(), label: label.clone() }).await.has_alarm
                {
                    *has_other_cluster = true;
                    writeln!(out, "{} has the alarm SPLIT", printable(&label))?;
                }
            }
        }
    }
    let labels: Vec<String> = ways.iter().map(|way| way.label(&member.name)).collect();
    writeln!(out, "member {id} is unreachable: [{}] are all unreachable", printable(&labels.join(" ")))?;
    Ok(None)
}

fn reason(url: &str, error: &Error) -> String {
    match error {
        Error::Cluster(failures) => match failures.as_slice() {
            [failure] => format!("Get \"{url}/health\": {failure}"),
            _ => error.to_string(),
        },
        Error::InvalidResponse { reason, .. } => reason.clone(),
        other => other.to_string(),
    }
}

/// Returns whether the endpoints belong to different bootstraps, and prints the evidence. Clusters from the
/// same settings have the same IDs, and may have the same leader.
async fn are_twins(answering: &[Asked]) -> io::Result<bool> {
    let ask = async |Asked { client, url, label }: &Asked| {
        let sent = client.send_raw(Method::GET, url, ("/v2/members", ""), Bytes::new());
        let response = tokio::time::timeout(BOOTSTRAP_TIMEOUT, sent).await.ok()?.ok()?.ok()?;
        Some((bootstrap::shown_in(response.headers())?.bootstrap, printable(label).into_owned()))
    };
    let shown: Vec<_> = join_all(answering.iter().map(ask)).await.into_iter().flatten().collect();
    let differ = shown.iter().any(|(id, _)| *id != shown[0].0);
    for (id, label) in shown.iter().filter(|_| differ) {
        writeln!(io::stdout(), "{label} has the bootstrap {id:x}")?;
    }
    Ok(differ)
}

/// The cluster as one endpoint sees it.
#[derive(PartialEq)]
struct View<'a> {
    label: &'a str,
    has_alarm: bool,
    /// The ids of the leader and of all members. `None` unless the member is healthy, because its
    /// knowledge may be old then.
    cluster: Option<(String, BTreeSet<String>)>,
}

/// Returns whether the endpoints belong to different clusters or report so, and prints the evidence.
async fn is_split(answering: &[Asked]) -> io::Result<bool> {
    let look = || join_all(answering.iter().map(view));
    let views = look().await;
    let mut disagree = differ(views.iter());
    if disagree {
        tokio::time::sleep(DISAGREEMENT).await;
        disagree = differ(look().await.iter().filter(|view| views.contains(view)));
    }
    for View { label, has_alarm, cluster } in &views {
        if let Some((leader, members)) = cluster.as_ref().filter(|_| disagree) {
            let members = members.iter().map(String::as_str).collect::<Vec<_>>().join(" ");
            let line = format!("{label} has the leader {leader} and the members [{members}]");
            writeln!(io::stdout(), "{}", printable(&line))?;
        }
        if *has_alarm {
            writeln!(io::stdout(), "{} has the alarm SPLIT", printable(label))?;
        }
    }
    Ok(disagree || views.iter().any(|view| view.has_alarm))
}

fn differ<'a>(views: impl Iterator<Item = &'a View<'a>>) -> bool {
    views.filter_map(|view| view.cluster.as_ref()).collect::<BTreeSet<_>>().len() > 1
}

async fn view(Asked { client, url, label }: &Asked) -> View<'_> {
    let health: serde_json::Value = client.json_at(url, "/health").await.unwrap_or_default();
    let has_alarm = health["reason"].as_str().is_some_and(|reason| reason.contains("SPLIT"));
    let cluster = if health["health"] == "true" { cluster_at(client, url).await } else { None };
    View { label, has_alarm, cluster }
}

async fn cluster_at(client: &Client, url: &str) -> Option<(String, BTreeSet<String>)> {
    #[derive(Deserialize)]
    struct Id {
        id: String,
    }
    #[derive(Deserialize)]
    struct List {
        members: Vec<Id>,
    }
    let leader: Id = client.json_at(url, "/v2/members/leader").await?;
    let list: List = client.json_at(url, "/v2/members").await?;
    Some((leader.id, list.members.into_iter().map(|member| member.id).collect()))
}
