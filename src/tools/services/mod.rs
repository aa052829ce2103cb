//! `quorate services`: shows which instances are up, down or gone, and since when.
//!
//! `down` reads the reasons of the announcers, and `history` the recent changes. `report` combines them with
//! the keys.

mod down;
mod history;
mod report;

use super::connection::ConnectionArgs;
use super::lookup::{Prefix, feed};
use super::remote::Remote;
use super::tool::{Failure, Incomplete, Tool, print};
use crate::transfer::point::now_ms;
use report::Report;
use std::time::Duration;

/// Show the instances of all services: which are up, down or gone, since when, and which are flapping
#[derive(Debug, clap::Parser)]
#[command(
    name = "quorate services",
    after_help = "An instance is flapping if its key disappeared at least three times within --since.\n\n\
                  Exit status: 0 the list is complete, 1 the keys cannot be read, 2 wrong arguments, 3 the list may \
                  be stale or incomplete."
)]
pub(super) struct Args {
    /// The key prefix under which services register
    #[arg(long, default_value = "/services")]
    prefix: Prefix,
    /// How far to look back in the history
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = crate::text::user_input::duration)]
    since: Duration,
    /// Print one JSON document
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: ConnectionArgs,
}

impl Tool for Args {
    async fn execute(self) -> Result<(), Failure> {
        let (v2, prefix) = (self.connection.client()?, &self.prefix);
        let v3 = feed::client(v2.clone());
        let view = Box::pin(feed::open(&v3, prefix.keys())).await;
        let view = view.map_err(|error| format!("cannot read {prefix}: {error}"))?;
        let (keys, is_stale) = (view.current(), view.is_stale());
        drop(view);

        let mut gaps = Vec::new();
        let hidden = Box::pin(down::hidden_reasons(&v2, &v3, prefix)).await.unwrap_or_else(|error| {
            gaps.push(format!("instances that are down may be missing: {error}"));
            Vec::new()
        });
        let history = if is_stale {
            gaps.push(
                "no quorum confirms the keys, so they may be old, and the history is not read".to_owned(),
            );
            None
        } else {
            let remote = Remote::new(&self.connection, "/debug/v3/changes", "a user")?;
            let history = Box::pin(history::read(remote, &v3, prefix, self.since, keys.revision())).await;
            history.map_err(|error| gaps.push(format!("cannot read the history: {error}"))).ok()
        };

        let (history, now) = history.unzip();
        let pairs = keys.iter().chain(&hidden).map(|kv| (&kv.key[..], &kv.value[..]));
        let report = Report::new(prefix, pairs, history.as_ref());
        print(&if self.json { report.json() } else { report.text(now.unwrap_or_else(now_ms)) })?;
        gaps.iter().for_each(feed::log);
        if gaps.is_empty() { Ok(()) } else { Err(Incomplete("the list is not complete").into()) }
    }
}
