//! `quorate undo`: shows the steps, asks, and makes them.

mod origin;
mod plan;
mod report;
mod saved;

use crate::proto::undo::{Outcome, Page, Results, Step, Steps};
use crate::store::v3::KeyRange;
use crate::tools::connection::ConnectionArgs;
use crate::tools::remote::Remote;
use crate::tools::tool::{Failure, Tool, confirm};
use crate::transfer::backup::BackupError;
use crate::transfer::point::{Point, now_ms, parse_point, show_time};
use crate::transfer::progress::Progress;
use crate::transfer::report::warn;
use crate::v2_client::form;
use bytes::Bytes;
use clap::{ArgGroup, Parser};
use prost::Message as _;
use report::{Report, say, writes};
use reqwest::Method;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// How much too late the point of a duration may be.
const TIME_ERROR_MAX: Duration = Duration::from_secs(1);
const TIME_ATTEMPTS: usize = 10;

/// The arguments after `quorate undo`.
#[derive(Debug, Parser)]
#[command(
    name = "quorate undo",
    about = "Restore the keys under a prefix to an earlier state, while the cluster runs. Shows a preview first, \
             and never overwrites a key that changes after the preview.",
    override_usage = "\n  \
                      quorate undo PREFIX --to POINT                 from the history\n  \
                      quorate undo PREFIX --revision N               only that change\n  \
                      quorate undo PREFIX --from FILE                from a backup or a snapshot\n  \
                      quorate undo PREFIX --from DIR --to POINT      from an archive\n  \
                      quorate undo --apply PLAN                      confirm or continue an undo",
    after_help = "Exit status: 0 all previewed changes were applied, or saved by --plan; 1 anything else; 2 wrong \
                  arguments.",
    group(ArgGroup::new("source").required(true).multiple(true).args(["to", "revision", "from", "apply"]))
)]
pub(crate) struct Args {
    /// The key prefix, such as /app/
    #[arg(required_unless_present_any = ["apply", "all"])]
    prefix: Option<String>,
    /// All keys, instead of a prefix
    #[arg(long, conflicts_with = "prefix")]
    all: bool,
    /// A revision, a time such as 2030-05-01T14:30:00Z, or how long ago, such as 10m
    #[arg(long, value_name = "POINT", value_parser = Target::parse)]
    to: Option<Target>,
    /// Revert only this revision, as listed by `quorate changes`. Keys that have changed since are skipped
    #[arg(long, value_name = "N", conflicts_with = "to", value_parser = clap::value_parser!(i64).range(2..))]
    revision: Option<i64>,

    /// Take the keys from a backup, a snapshot or an archive
    #[arg(long, value_name = "PATH")]
    from: Option<PathBuf>,
    /// Restore only missing keys, and leave existing keys unchanged
    #[arg(long)]
    only_deleted: bool,
    /// Also change and delete keys that have an active lease or TTL. This can give a lock two owners
    #[arg(long)]
    leases: bool,
    /// Also restore keys whose lease or TTL has ended. They become permanent
    #[arg(long)]
    revive: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
    /// Save the changes in this new file. Without --yes, nothing is changed
    #[arg(long, value_name = "FILE")]
    plan: Option<PathBuf>,
    /// Apply a plan's remaining changes
    #[arg(long, value_name = "PLAN", conflicts_with_all = ["prefix", "all", "to", "revision", "from", "only_deleted", "leases", "revive", "plan"])]
    apply: Option<PathBuf>,
    /// List all keys
    #[arg(long, short)]
    verbose: bool,
    #[command(flatten)]
    connection: ConnectionArgs,
}

/// The value of `--to`.
#[derive(Clone, Copy, Debug)]
struct Target {
    point: Point,
    /// The time comes from the clock of this machine, which need not agree with the leader's.
    is_duration: bool,
}

impl Target {
    fn parse(text: &str) -> Result<Self, String> {
        Ok(Self { point: parse_point(text)?, is_duration: text.parse::<Point>().is_err() })
    }
}

impl Tool for Args {
    async fn execute(self) -> Result<(), Failure> {
        undo(&self).await
    }
}

async fn undo(args: &Args) -> Result<(), Failure> {
    let remote =
        &mut Remote::new(&args.connection, "/v2/undo", "permission to read and write the whole prefix")?;
    if let Some(path) = &args.apply {
        let batches = plan::load(path).map_err(|error| match error {
            BackupError::Damaged { reason, .. } => {
                format!("{} is no complete plan: {reason}", path.display())
            }
            other => other.to_string(),
        })?;
        return apply(remote, batches, path, args).await;
    }
    let prefix = Bytes::copy_from_slice(args.prefix.as_deref().unwrap_or_default().as_bytes());
    let covers_v2 = args.all || prefix.starts_with(b"/");
    if prefix.is_empty() && !args.all {
        return Err("the prefix is empty; for all keys, use --all".into());
    }
    let (batches, failed) =
        preview(remote, args, find_steps(remote.clone(), args, &prefix).await?, prefix).await?;
    let incomplete =
        || if failed == 0 { Ok(()) } else { Err(format!("{failed} of the keys cannot be written").into()) };
    if batches.is_empty() {
        say(if covers_v2 {
            "Nothing to change."
        } else {
            "Nothing to change. Keys of the v2 API begin with a slash."
        })?;
        if let Some(Target { point: Point::Revision(revision), .. }) = args.to {
            say(&format!("--to keeps what revision {revision} itself has done; --revision reverts that."))?;
        }
        return incomplete();
    }
    if let Some(path) = args.plan.as_deref().filter(|_| !args.yes) {
        plan::save(path, &batches)?;
        return Ok(say(&format!("Nothing was changed. To make these changes: {}", applying(args, path)))?);
    }
    if !args.yes && !confirm("Make these changes?", "--yes or --plan")? {
        return Err("nothing was changed".into());
    }
    // The history may be compacted at any time, so only the plan keeps the old values safe.
    let path = &match &args.plan {
        Some(path) => path.clone(),
        None => {
            tempfile::Builder::new().prefix("quorate-undo-").suffix(".plan").tempfile()?.path().to_owned()
        }
    };
    plan::save(path, &batches)?;
    say(&format!("If this is interrupted, continue with: {}", applying(args, path)))?;
    apply(remote, batches, path, args).await?;
    if args.plan.is_none() {
        std::fs::remove_file(path)?;
    }
    incomplete()
}

/// The command line that applies a plan.
fn applying(args: &Args, plan: &Path) -> String {
    format!("quorate undo --apply {}{}", crate::text::quoted(plan), args.connection.shown())
}

/// Returns all steps in one page.
async fn find_steps(mut remote: Remote, args: &Args, prefix: &Bytes) -> Result<Page, Failure> {
    if let Some(revision) = args.revision {
        let page = if let Some(archive) = &args.from {
            let present = Page::decode(remote.call(Method::GET, &no_keys(prefix), Bytes::new()).await?)?;
            saved::without(archive, revision, prefix, present)?
        } else {
            all_pages(&mut remote, prefix, &format!("&without={revision}")).await?
        };
        if page.steps.is_empty() {
            return Err(
                format!("revision {revision} has changed none of these keys; see `quorate changes`").into()
            );
        }
        say(&format!("Without revision {revision}:"))?;
        return Ok(page);
    }
    let Some(path) = &args.from else {
        let revision = match args.to.map(|to| (to.point, to.is_duration)) {
            Some((Point::Revision(revision), _)) => revision,
            Some((Point::Time(ms), false)) => {
                find_revision(&mut remote, prefix, &format!("time={ms}")).await?
            }
            Some((Point::Time(ms), true)) => revision_by_own_clock(&mut remote, prefix, ms).await?,
            Some((Point::Latest, _)) | None => {
                return Err("only an archive has a latest point; see --from".into());
            }
        };
        let page = all_pages(&mut remote, prefix, &format!("&revision={revision}")).await?;
        say(&format!("Back to revision {revision}:"))?;
        if page.wall_ms > 0 {
            say(&format!("It was written at {}.", show_time(page.wall_ms)))?;
        }
        return Ok(page);
    };
    let records = saved::open(path, args.to.map(|to| to.point))?;
    let mut present = all_pages(&mut remote, prefix, "").await?;
    let mut steps: BTreeMap<_, _> = present.steps.drain(..).map(|step| (step.key.clone(), step)).collect();
    steps.extend(saved::versions(records, prefix, &present)?);
    say(&format!("Back to {}:", path.display()))?;
    let steps = steps.into_values().collect();
    Ok(Page { steps, ..present })
}

/// The query for an empty page.
fn no_keys(prefix: &Bytes) -> String {
    // The range of all keys has no end at which an empty page could begin.
    let prefix = &prefix.clone().max(Bytes::from_static(b"\0"));
    form([("prefix", prefix), ("from", &KeyRange::prefix(prefix.clone()).range_end())])
}

/// Asks a member which revision the `past` of a query means.
async fn find_revision(remote: &mut Remote, prefix: &Bytes, past: &str) -> Result<i64, Failure> {
    let query = format!("{}&{past}", no_keys(prefix));
    Ok(Page::decode(remote.call(Method::GET, &query, Bytes::new()).await?)?.revision)
}

/// Finds the revision of a time on this machine. The clocks need not agree, because the request says how long
/// ago that was. But then it must be served at once, or it would name a later moment.
async fn revision_by_own_clock(remote: &mut Remote, prefix: &Bytes, ms: u64) -> Result<i64, Failure> {
    for _ in 0..TIME_ATTEMPTS {
        let (asked, ago) = (Instant::now(), now_ms().checked_sub(ms).ok_or("this time is in the future")?);
        let revision = find_revision(remote, prefix, &format!("ago={ago}")).await?;
        if asked.elapsed() <= TIME_ERROR_MAX {
            return Ok(revision);
        }
    }
    Err("the members respond too slowly to find the revision of this time; give --to a revision".into())
}

/// The keys that have changed since the `past` of a query, or else all present keys.
async fn all_pages(remote: &mut Remote, prefix: &Bytes, past: &str) -> Result<Page, Failure> {
    let (mut all, mut progress) = (Page::default(), Progress::new("reading the keys"));
    loop {
        let query = format!("{}{past}", form([("prefix", prefix), ("from", &all.next)]));
        let bytes = remote.call(Method::GET, &query, Bytes::new()).await?;
        progress.add(bytes.len());
        let mut page = Page::decode(bytes)?;
        all.steps.append(&mut page.steps);
        let may_lack_expiries = all.may_lack_expiries || page.may_lack_expiries;
        all = Page { steps: all.steps, may_lack_expiries, ..page };
        if all.next.is_empty() {
            return Ok(all);
        }
    }
}

async fn send(remote: &mut Remote, batch: &Steps, progress: &mut Progress) -> Result<Results, Failure> {
    let results = Results::decode(remote.call(Method::POST, "", batch.encode_to_vec().into()).await?)?;
    progress.add(batch.encoded_len());
    if results.results.len() == batch.steps.len() {
        Ok(results)
    } else {
        Err("a response lacks results".into())
    }
}

/// Shows what the steps would do. Returns those that write, and the number of those that cannot.
async fn preview(
    remote: &mut Remote,
    args: &Args,
    found: Page,
    prefix: Bytes,
) -> Result<(Vec<Steps>, usize), Failure> {
    let founding = found.foundings.last().copied().unwrap_or(0);
    let template =
        Steps { cluster_id: found.cluster_id, founding, prefix, revives: args.revive, ..Steps::default() };
    let (mut report, mut progress, mut planned) =
        (Report::new(true, args.verbose), Progress::new("comparing the keys"), Vec::new());
    let mut never_seen = 0;
    for batch in plan::batches(&Steps { is_preview: true, ..template.clone() }, found.steps) {
        let Results { revision, results, .. } = send(remote, &batch, &mut progress).await?;
        for (step, mut result) in batch.steps.into_iter().zip(results) {
            let was_never_seen = step.wanted.is_none() && result.mod_revision == 0;
            never_seen += usize::from(was_never_seen);
            if was_never_seen || (args.only_deleted && result.mod_revision != 0) {
                continue;
            }
            if step.seen_revision > 0
                && step.seen_mod_revision != result.mod_revision
                && writes(result.outcome())
            {
                result.set_outcome(Outcome::Conflict);
            }
            // A key that gets an owner later has changed, so the plan leaves it alone too.
            if writes(result.outcome()) && result.mod_revision != 0 && !args.leases && result.has_owner {
                result.set_outcome(Outcome::Owned);
            }
            report.add(&step, &result)?;
            if writes(result.outcome()) {
                planned.push(Step {
                    seen_revision: revision,
                    seen_mod_revision: result.mod_revision,
                    ..step
                });
            }
        }
    }
    report.summarize()?;
    if never_seen > 0 && args.revision.is_none() {
        say(&format!(
            "{never_seen} stay deleted, because they were created after this point (see --revision)"
        ))?;
    }
    if found.may_lack_expiries {
        warn(
            "the history cannot tell whether a directory of these keys had a TTL. If so, they come back without it",
        );
    }
    // A plan keeps only the order.
    planned.sort_by_key(|step| step.create_revision);
    let mut batches = plan::batches(&template, planned);
    for step in batches.iter_mut().flat_map(|batch| &mut batch.steps) {
        step.create_revision = 0;
    }
    Ok((batches, report.count(&[Outcome::Failed, Outcome::Conflict])))
}

async fn apply(remote: &mut Remote, batches: Vec<Steps>, plan: &Path, args: &Args) -> Result<(), Failure> {
    let (mut report, mut progress, mut has_warned) =
        (Report::new(false, args.verbose), Progress::new("writing the keys"), false);
    let again = applying(args, plan);
    for batch in batches {
        let sent = send(remote, &batch, &mut progress).await;
        let results =
            sent.map_err(|error| format!("{error}. The undo is not complete; continue it with: {again}"))?;
        if results.is_history_short && !std::mem::replace(&mut has_warned, true) {
            warn(
                "the history no longer reaches back to the preview. A key that was created and deleted again since then comes back too",
            );
        }
        batch.steps.iter().zip(&results.results).try_for_each(|(step, result)| report.add(step, result))?;
    }
    report.summarize()?;
    match report.count(&[Outcome::Conflict, Outcome::Ended, Outcome::Failed]) {
        0 => Ok(()),
        count => {
            Err(format!("not written: {count} of the keys. The plan stays in {}", plan.display()).into())
        }
    }
}
