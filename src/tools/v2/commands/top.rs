//! `top`: shows what the members are doing.

use crate::net::target_member::Way;
use crate::text::printable;
use crate::tools::cli::failure::{BAD_ARGS, Failure};
use crate::tools::cli::flags::Flag;
use crate::tools::v2::command::{Command, Context};
use crate::v2_client::{Client, Error, Member};
use futures_util::future::join_all;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::{self, IsTerminal as _, Write as _};
use std::time::Duration;

/// Time between two screens.
const INTERVAL: Duration = Duration::from_secs(2);

/// Maximum number of lines for each of the lists.
const ROWS: usize = 10;

pub(super) const COMMAND: Command =
    Command::new("top", "show running requests, and the busiest clients and keys", "", |context| {
        Box::pin(run(context))
    })
    .uses_args(0)
    .description(
        "Counts cover key requests in the last 10 to 20 seconds. While\n   \
         authentication is enabled, only root may see this. Needs Quorate.",
    )
    .flags(&[Flag::bool(&["once"], "print one screen; the default if stdout is not a terminal")]);

/// What a member returns.
#[derive(Debug, Deserialize)]
struct Activity {
    /// The period of the numbers of requests.
    seconds: f64,
    requests: u64,
    connections: u64,
    watchers: u64,
    running: Vec<Running>,
    clients: Vec<Busy>,
    #[serde(default)]
    users: Vec<Busy>,
    keys: Vec<Busy>,
}

#[derive(Debug, Deserialize)]
struct Running {
    client: String,
    request: String,
    milliseconds: u64,
}

/// A client or a key.
#[derive(Debug, Deserialize)]
struct Busy {
    name: String,
    requests: u64,
}

async fn run(context: &Context<'_>) -> Result<(), Failure> {
    let client = context.client().await?;
    if context.command.bool("once") || !io::stdout().is_terminal() {
        let (screen, answers) = screen(&client).await?;
        write!(io::stdout(), "{screen}")?;
        return if answers { Ok(()) } else { Err(Failure::silent(BAD_ARGS)) };
    }
    let draw = async {
        let (mut text, _) = screen(&client).await?;
        loop {
            draw(&text)?;
            tokio::time::sleep(INTERVAL).await;
            text = screen(&client).await.map_or_else(|_| "No member answers.".to_owned(), |(text, _)| text);
        }
    };
    tokio::select! {
        outcome = draw => outcome,
        _ = tokio::signal::ctrl_c() => Ok(()),
    }
}

/// Replaces the content of the terminal. Cuts what does not fit.
fn draw(screen: &str) -> io::Result<()> {
    let size = rustix::termios::tcgetwinsize(io::stdout())?;
    let (columns, rows) = (usize::from(size.ws_col.max(1)), usize::from(size.ws_row.max(2)) - 1);
    let lines = screen.lines().take(rows).map(|line| line.chars().take(columns).collect::<String>());
    let text: String = lines.map(|line| line + "\x1b[K\r\n").collect();
    let mut out = io::stdout().lock();
    write!(out, "\x1b[H{text}\x1b[J")?;
    out.flush()
}

/// Asks all members. Also returns whether one of them has answered.
async fn screen(client: &Client) -> Result<(String, bool), Failure> {
    let listed = client.members_with_ways().await?;
    let activities = join_all(listed.iter().map(|(member, ways)| ask(client, member, ways))).await;
    let members: Vec<Member> = listed.into_iter().map(|(member, _)| member).collect();
    let answers = activities.iter().any(Result::is_ok);
    Ok((render(&members, &activities), answers))
}

async fn ask(client: &Client, member: &Member, ways: &[Way]) -> Result<Activity, String> {
    let Some(way) = ways.first() else {
        let reason = if member.name.is_empty() { "it has not started yet" } else { "it serves no clients" };
        return Err(reason.to_owned());
    };
    let activity = async { client.on_way(way)?.activity(&way.url).await };
    activity.await.map_err(|error| match error {
        Error::Cluster(failures) => failures.first().map_or_default(ToString::to_string),
        other => other.to_string(),
    })
}

fn render(members: &[Member], activities: &[Result<Activity, String>]) -> String {
    let mut out = String::from("REQUESTS/S  RUNNING  WATCHERS  CONNECTIONS  MEMBER\n");
    let mut running = Vec::new();
    let [mut clients, mut users, mut keys] = [const { BTreeMap::new() }; 3];
    for (member, activity) in members.iter().zip(activities) {
        let name = printable(if member.name.is_empty() { &member.id } else { &member.name });
        let _ = match activity {
            Err(reason) => writeln!(out, "{:>44}  {name}: {}", "no answer", printable(reason)),
            Ok(Activity { seconds, requests, connections, watchers, .. }) => writeln!(
                out,
                "{:>10.1}  {:>7}  {watchers:>8}  {connections:>11}  {name}",
                *requests as f64 / seconds.max(1.0),
                activity.as_ref().map_or(0, |activity| activity.running.len()),
            ),
        };
        let Ok(activity) = activity else { continue };
        running.extend(activity.running.iter().map(|request| (request, name.clone())));
        for (sums, busy) in
            [(&mut clients, &activity.clients), (&mut users, &activity.users), (&mut keys, &activity.keys)]
        {
            for Busy { name, requests } in busy {
                *sums.entry(name.as_str()).or_insert(0.0) += *requests as f64 / activity.seconds.max(1.0);
            }
        }
    }
    running.sort_by_key(|(request, _)| std::cmp::Reverse(request.milliseconds));
    if !running.is_empty() {
        out.push_str("\n   SECONDS  RUNNING REQUEST\n");
    }
    for (Running { client, request, milliseconds }, member) in running.into_iter().take(ROWS) {
        let seconds = *milliseconds as f64 / 1000.0;
        let _ = writeln!(out, "{seconds:>10.3}  {} (from {client} to {member})", printable(request));
    }
    push_busiest(&mut out, "CLIENT", clients);
    if !users.is_empty() {
        push_busiest(&mut out, "USER", users);
    }
    push_busiest(&mut out, "KEY", keys);
    out
}

fn push_busiest(out: &mut String, title: &str, rates: BTreeMap<&str, f64>) {
    let mut rates: Vec<(&str, f64)> = rates.into_iter().collect();
    rates.sort_by(|(_, a), (_, b)| b.total_cmp(a));
    let _ = writeln!(out, "\nREQUESTS/S  {title}");
    for (name, rate) in rates.into_iter().take(ROWS) {
        let _ = writeln!(out, "{rate:>10.1}  {}", printable(name));
    }
}

#[cfg(test)]
#[test]
fn the_requests_of_all_members_are_added() {
    let busy = |name: &str, requests| Busy { name: name.to_owned(), requests };
    let member = |name: &str| Member { name: name.to_owned(), ..Member::default() };
    let activity = |requests| Activity {
        seconds: 10.0,
        requests,
        connections: 2,
        watchers: 1,
        running: vec![Running { client: "10.0.0.9".into(), request: "PUT /a\n".into(), milliseconds: 1500 }],
        clients: vec![busy("10.0.0.9", requests)],
        users: Vec::new(),
        keys: vec![busy("/a", 10), busy("/b", requests - 10)],
    };
    let activities = [Ok(activity(100)), Ok(activity(50)), Err("timeout".to_owned())];
    let expected = "\
REQUESTS/S  RUNNING  WATCHERS  CONNECTIONS  MEMBER
      10.0        1         1            2  n1
       5.0        1         1            2  n2
                                   no answer  n3: timeout

   SECONDS  RUNNING REQUEST
     1.500  PUT /a\\n (from 10.0.0.9 to n1)
     1.500  PUT /a\\n (from 10.0.0.9 to n2)

REQUESTS/S  CLIENT
      15.0  10.0.0.9

REQUESTS/S  KEY
      13.0  /b
       2.0  /a
";
    assert_eq!(render(&["n1", "n2", "n3"].map(member), &activities), expected);
}
