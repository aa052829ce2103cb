//! `quorate healing`: shows and changes how a cluster replaces its members.

use crate::text::printable;
use crate::text::user_input;
use crate::tools::connection::ConnectionArgs;
use crate::tools::remote::Remote;
use crate::tools::tool::{Failure, Tool, print};
use crate::v2_client::form;
use bytes::Bytes;
use clap::{Parser, value_parser};
use reqwest::Method;
use serde::Deserialize;
use std::time::Duration;

/// The arguments after `quorate healing`.
#[derive(Debug, Parser)]
#[command(
    name = "quorate healing",
    about = "Show or change how the cluster replaces dead members. Settings that you omit are unchanged. With \
             authentication, this requires the root role.",
    after_help = "Exit status: 0 success, 1 failure, 2 wrong arguments."
)]
pub(crate) struct Args {
    /// Turn self-healing on or off
    #[arg(value_parser = ["on", "off"])]
    switch: Option<String>,
    /// Target number of voters
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..=64))]
    size: Option<u32>,
    /// Maximum number of members that store data. Additional machines forward client requests
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..=64))]
    max_members: Option<u32>,
    /// How long a voter may be unreachable before a standby gets its vote, such as 30s
    #[arg(long, value_name = "TIME", value_parser = user_input::duration)]
    vote_delay: Option<Duration>,
    /// How long a standby may be unreachable before it is removed, such as 30min
    #[arg(long, value_name = "TIME", value_parser = user_input::duration)]
    remove_delay: Option<Duration>,
    /// How often a forwarder tries to become a member
    #[arg(long, value_name = "TIME", value_parser = user_input::duration)]
    sync_interval: Option<Duration>,
    /// Which machines with the discovery token or the member list may join: all (open), none (closed), or all
    /// until the cluster has users, and then only those with the cluster secret or a peer certificate
    /// (guarded)
    #[arg(long, value_name = "WHO", value_parser = ["guarded", "open", "closed"])]
    newcomers: Option<String>,
    /// Print the settings as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: ConnectionArgs,
}

/// The response of `/v2/healing`. Times are in seconds.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Settings {
    enabled: bool,
    active_size: u32,
    max_members: u32,
    vote_delay: f64,
    remove_delay: f64,
    sync_interval: f64,
    newcomers: String,
}

impl Args {
    /// The query with the settings that change; empty if there are none.
    fn query(&self) -> String {
        let seconds = |time: Option<Duration>| time.map(|time| time.as_secs_f64().to_string());
        let given = [
            ("enabled", self.switch.as_ref().map(|switch| (switch == "on").to_string())),
            ("activeSize", self.size.map(|count| count.to_string())),
            ("maxMembers", self.max_members.map(|count| count.to_string())),
            ("voteDelay", seconds(self.vote_delay)),
            ("removeDelay", seconds(self.remove_delay)),
            ("syncInterval", seconds(self.sync_interval)),
            ("newcomers", self.newcomers.clone()),
        ];
        form(given.iter().filter_map(|(name, value)| Some((*name, value.as_ref()?))))
    }
}

impl Settings {
    fn text(&self) -> String {
        let time = |seconds| {
            humantime::format_duration(Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX))
        };
        format!(
            "self-healing:  {}\nsize:          {}\nmax members:   {}\nvote delay:    {}\nremove delay:  {}\n\
             sync interval: {}\nnewcomers:     {}\n",
            if self.enabled { "on" } else { "off" },
            self.active_size,
            self.max_members,
            time(self.vote_delay),
            time(self.remove_delay),
            time(self.sync_interval),
            printable(&self.newcomers),
        )
    }
}

impl Tool for Args {
    async fn execute(self) -> Result<(), Failure> {
        let mut remote = Remote::new(&self.connection, "/v2/healing", "the role root")?;
        let query = self.query();
        let method = if query.is_empty() { Method::GET } else { Method::PUT };
        let json = remote.call(method, &query, Bytes::new()).await?;
        let settings: Settings = serde_json::from_slice(&json)?;
        if self.size.is_some() && !settings.enabled {
            eprintln!("warning: the size has no effect until you run `quorate healing on`");
        }
        if self.size.or(self.max_members).is_some() && settings.active_size > settings.max_members {
            let (size, places) = (settings.active_size, settings.max_members);
            eprintln!(
                "warning: the size is {size}, but the cluster admits only {places} members: raise --max-members"
            );
        }
        if self.size.is_some_and(|size| size < 3) {
            eprintln!("warning: with fewer than three voters, the failure of one voter stops all writes");
        }
        print(&if self.json { String::from_utf8_lossy(&json).into_owned() } else { settings.text() })?;
        Ok(())
    }
}
