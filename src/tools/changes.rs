//! `quorate changes`: lists who has changed the keys of a prefix, and when.

use crate::store::v3::KeyRange;
use crate::text::printable;
use crate::tools::check::escaped;
use crate::tools::connection::ConnectionArgs;
use crate::tools::remote::Remote;
use crate::tools::tool::{Failure, Tool};
use crate::transfer::archive;
use crate::transfer::changes::Change;
use crate::transfer::point::{Point, now_ms, parse_point, show_time};
use crate::transfer::progress::Progress;
use crate::v2_client::form;
use bytes::Bytes;
use reqwest::Method;
use serde::Deserialize;
use std::io::{self, BufWriter, Stdout, Write as _};
use std::path::{Path, PathBuf};

/// List the changes to keys with a prefix, oldest first. Users see only the keys that they may read
#[derive(Debug, clap::Parser)]
#[command(
    name = "quorate changes",
    after_help = "`quorate undo PREFIX --revision N` reverts one of them.\n\n\
                  Exit status: 0 success, 1 the list was interrupted or begins after the revision in --since, 2 \
                  wrong arguments."
)]
pub(crate) struct Args {
    /// The key prefix, such as /app/. The default is all keys
    #[arg(default_value = "", hide_default_value = true)]
    prefix: String,

    /// Only changes after a revision, a time such as 2030-05-01T14:30:00Z, or how long ago, such as 10m
    #[arg(long, value_name = "POINT", value_parser = parse_since)]
    since: Option<Since>,

    /// Read an archive instead of the cluster's history
    #[arg(long, value_name = "DIR")]
    from: Option<PathBuf>,

    /// Print one line of JSON for each change
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    connection: ConnectionArgs,
}

#[derive(Clone, Copy, Debug)]
struct Since {
    point: Point,
    /// Set if the point is this many milliseconds ago, by the clock of this machine.
    ago_ms: Option<u64>,
}

fn parse_since(text: &str) -> Result<Since, String> {
    let ago = crate::text::user_input::duration(text).ok().filter(|ago| !ago.is_zero());
    match parse_point(text)? {
        Point::Latest => Err("nothing is later".to_owned()),
        point => Ok(Since { point, ago_ms: ago.map(|ago| ago.as_millis().try_into().unwrap_or(u64::MAX)) }),
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Page {
    pub(super) items: Vec<Change>,
    pub(super) next: Option<Next>,
    pub(super) earliest_revision: i64,
    /// The time on the clock that has dated the changes. Not every member that a client can reach sends it.
    now_ms: Option<u64>,
    /// Whether the user may not read all keys of the prefix.
    #[serde(default)]
    is_partial: bool,
}

impl Page {
    /// The query of a page without changes.
    pub(super) const EMPTY: &str = "after=0&before=0";

    pub(super) fn now_ms(&self) -> u64 {
        self.now_ms.unwrap_or_else(now_ms)
    }
}

#[derive(Deserialize)]
pub(super) struct Next {
    pub(super) after: i64,
    pub(super) before: i64,
}

impl Tool for Args {
    async fn execute(self) -> Result<(), Failure> {
        let mut list =
            List { out: BufWriter::new(io::stdout()), is_json: self.json, count: 0, is_partial: false };
        let listed = match &self.from {
            Some(archive) => self.list_archive(archive, &mut list),
            None => self.list_history(&mut list).await,
        };
        match listed.and_then(|()| Ok(list.finish()?)) {
            Err(error) if error.downcast_ref().map(io::Error::kind) == Some(io::ErrorKind::BrokenPipe) => {
                Ok(())
            }
            listed => listed,
        }
    }
}

impl Args {
    fn list_archive(&self, path: &Path, list: &mut List) -> Result<(), Failure> {
        if !archive::is_archive(path) {
            return Err(
                format!("{} is no directory that `quorate archive` has written", path.display()).into()
            );
        }
        let keys = KeyRange::prefix(self.prefix.clone().into());
        archive::visit_revisions(path, self.since.map(|since| since.point), |revision| {
            Change::of(revision, &keys, |_| true).map_or(Ok(()), |change| Ok(list.add(&change)?))
        })
    }

    async fn list_history(&self, list: &mut List) -> Result<(), Failure> {
        let mut remote = Remote::new(&self.connection, "/debug/v3/changes", "a user")?;
        let since = match self.since {
            Some(Since { ago_ms: Some(ago_ms), .. }) => {
                let page: Page =
                    serde_json::from_slice(&remote.call(Method::GET, Page::EMPTY, Bytes::new()).await?)?;
                Some(Point::Time(page.now_ms().saturating_sub(ago_ms)))
            }
            since => since.map(|since| since.point),
        };
        let mut progress = Progress::new("reading the changes");
        let mut next: Option<Next> = None;
        let mut begins_late = false;
        loop {
            let position = match (&next, since) {
                (Some(Next { after, before }), _) => format!("after={after}&before={before}"),
                (None, Some(Point::Revision(revision))) => format!("after={revision}"),
                (None, Some(Point::Time(ms))) => format!("after=0&afterMs={ms}"),
                (None, _) => "after=0".to_owned(),
            };
            let query = format!("{}&{position}", form([("prefix", &self.prefix)]));
            let json = remote.call(Method::GET, &query, Bytes::new()).await?;
            progress.add(json.len());
            let page: Page = serde_json::from_slice(&json)?;
            let earliest = page.earliest_revision;
            if let (None, Some(Point::Revision(since))) = (&next, since) {
                begins_late = since.max(1) < earliest;
            }
            if matches!((&next, since), (None, Some(Point::Time(_))))
                && page.items.first().is_some_and(|first| first.time_ms.is_none())
            {
                eprintln!(
                    "Changes from before a swap or an upgrade have no time, and may be older than --since."
                );
            }
            match next {
                None if earliest > 1 => eprintln!(
                    "The history begins after revision {earliest}. For earlier changes, see --from."
                ),
                Some(Next { after, .. }) if after < earliest => {
                    return Err(format!(
                        "the history has meanwhile lost the changes after revision {after}; see --since"
                    )
                    .into());
                }
                _ => {}
            }
            list.is_partial |= page.is_partial;
            page.items.iter().try_for_each(|change| list.add(change))?;
            next = page.next;
            if next.is_none() {
                return if begins_late { Err("the list is not complete".into()) } else { Ok(()) };
            }
        }
    }
}

/// Prints each change at once, so that a long list needs no memory.
struct List {
    out: BufWriter<Stdout>,
    is_json: bool,
    count: u64,
    is_partial: bool,
}

impl List {
    fn add(&mut self, change: &Change) -> io::Result<()> {
        self.count += 1;
        let time = change.time_ms.map(show_time);
        if self.is_json {
            let mut json = serde_json::to_value(change)?;
            json["time"] = time.into();
            return writeln!(self.out, "{}", escaped(&json));
        }
        if self.count == 1 {
            self.row(["TIME", "REVISION", "USER", "KIND", "KEYS", "FIRST KEY"])?;
        }
        self.row([
            time.as_deref().unwrap_or("-"),
            &change.revision.to_string(),
            change.user.as_deref().unwrap_or("-"),
            &change.kind,
            &change.keys.to_string(),
            &change.first_key,
        ])
    }

    fn row(&mut self, cells: [&str; 6]) -> io::Result<()> {
        let [time, revision, user, kind, keys, key] = cells.map(printable);
        writeln!(self.out, "{time:<24}  {revision:>14}  {user:<12}  {kind:<6}  {keys:>6}  {key}")
    }

    fn finish(&mut self) -> io::Result<()> {
        if self.is_partial {
            eprintln!(
                "This user may not read all keys of the prefix. The changes of those keys are not listed."
            );
        } else if self.count == 0 {
            eprintln!("There are no such changes.");
        }
        self.out.flush()
    }
}
