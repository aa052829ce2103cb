//! The commands of `quorate import` for a migration: start, cut over, abort.

use crate::store::Key;
use crate::text::printable;
use crate::tools::connection::ConnectionArgs;
use crate::transfer::migration::{SOURCE_LOST, split_credentials};
use crate::transfer::report::{self, NAMES_SHOWN, warn};
use crate::v2_client::{Client, Error};
use reqwest::Method;
use serde::Deserialize;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// How long the command tries again if no member answers.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);

const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// The copy is in sync if it lacks at most this many changes.
const LAG_MAX: u64 = 100;

/// Time for the last forwarded writes to be recorded by their member.
const SETTLE: Duration = Duration::from_millis(500);

/// How long after a forwarded write the copy may reach its index, in seconds.
const COPY_DELAY_MAX: u64 = 30;

const HIDDEN_KEYS: &str = "An etcd cannot list its hidden keys (/_name). It may have some that the copy lacks, because \
    nobody has changed them lately, used them through the new cluster, or named them with --also (deploy/migrate.md).";

/// The response of `/v2/migration`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Status {
    phase: String,
    from: Vec<String>,
    /// The optional fields are missing in the phases that lack their values.
    also: Option<Vec<String>>,
    complete: bool,
    source_lost: bool,
    index: u64,
    keys: u64,
    etcd_index: Option<u64>,
    etcd_has_quorum: Option<bool>,
    /// The index of the copy at the start of the observed period, and the length of this period.
    start_index: Option<u64>,
    observed_seconds: Option<u64>,
    left_behind: Vec<String>,
    report: String,
    events: Vec<WriteEvent>,
    forwarded: BTreeSet<u64>,
}

impl Status {
    fn check_source(self) -> Result<Self, Failure> {
        if self.source_lost { Err(Failure::Refused(SOURCE_LOST.to_owned())) } else { Ok(self) }
    }
}

#[derive(Debug, Deserialize)]
struct WriteEvent {
    index: u64,
    action: String,
    key: String,
}

/// Why the command failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// No member answered.
    #[error("{0}")]
    NoAnswer(String),
    /// A member refused the request, or its answer shows a problem.
    #[error("{0}")]
    Refused(String),
}

/// Starts a migration, or continues to show its progress. Returns when the copy is in sync.
pub(crate) async fn start(
    cluster: &Cluster<'_>,
    from: &[String],
    also: &[String],
) -> Result<String, Failure> {
    let status = cluster.status("").await?;
    if status.phase == "finished" {
        return Err(Failure::Refused("this cluster has already taken over from an etcd".into()));
    }
    if status.phase == "none" {
        let parameters = from.iter().map(|url| ("from", url)).chain(also.iter().map(|key| ("also", key)));
        cluster.send(Method::PUT, &crate::v2_client::form(parameters)).await?;
    } else if !from
        .iter()
        .filter_map(|url| split_credentials(url))
        .map(|(url, _)| url)
        .eq(status.from.iter().cloned())
    {
        let from = status.from.join(",");
        return Err(Failure::Refused(format!("this cluster already copies the keys of {from}")));
    }
    if let Some(known) = &status.also {
        let known: BTreeSet<Key> = known.iter().map(|key| Key::parse(key.as_bytes())).collect();
        let new = also.iter().filter(|key| !known.contains(&Key::parse(key.as_bytes())));
        if let Some(new) = report::list("keys in --also with which this migration did not begin", new) {
            return Err(Failure::Refused(format!(
                "{new}. To copy them, read each of them once through the new cluster"
            )));
        }
    }
    let summary = copy(cluster).await?;
    warn_of_left_behind(cluster).await;
    Ok(summary)
}

/// Prints what the etcd has, but the copy lacks. Returns whether there may be anything.
async fn warn_of_left_behind(cluster: &Cluster<'_>) -> bool {
    let warnings = match cluster.status_now("leftBehind=true").await {
        Ok(status) => status.left_behind,
        Err(error) => vec![format!("cannot find out what is not copied: {error}")],
    };
    for warning in &warnings {
        warn(warning);
    }
    !warnings.is_empty()
}

/// Ends a migration, and empties the new cluster. That needs `force` if the etcd has lost its data.
pub(crate) async fn abort(cluster: &Cluster<'_>, force: bool) -> Result<String, Failure> {
    cluster.send(Method::DELETE, &format!("force={force}")).await?;
    Ok("The cluster is empty again. Its clients must use the etcd.".to_owned())
}

/// Shows the progress until the copy is in sync: it has few changes less than the etcd, or at least all of
/// those that the etcd had a moment ago.
async fn copy(cluster: &Cluster<'_>) -> Result<String, Failure> {
    let (mut keys, mut shown, mut before) = (0, Instant::now(), u64::MAX);
    loop {
        let status = cluster.status("").await?.check_source()?;
        let has_quorum = status.etcd_has_quorum != Some(false);
        let lag = status.etcd_index.filter(|_| has_quorum).and_then(|index| index.checked_sub(status.index));
        let rate = status.keys.saturating_sub(keys) as f64 / shown.elapsed().as_secs_f64();
        (keys, shown) = (status.keys, Instant::now());
        let problem = match status.etcd_index {
            None => "does not answer",
            // Either one member lags, or the copier is about to find that the data is lost.
            Some(_) if has_quorum => "answers with a lower index than the copy has",
            Some(_) => "has no quorum",
        };
        let behind = lag.map_or(format!("the etcd {problem}"), |lag| format!("{lag} changes behind"));
        let is_up_to_date = lag.is_some_and(|lag| lag <= LAG_MAX || status.index >= before);
        before = status.etcd_index.unwrap_or(u64::MAX);
        let is_in_sync = status.complete && is_up_to_date;
        let failure = if is_in_sync || status.report.is_empty() {
            String::new()
        } else {
            format!(". Last failure: {}", printable(&status.report))
        };
        println!("{keys} keys and directories ({rate:.0}/s), {behind}{failure}");
        if is_in_sync {
            let summary = "The copy is in sync, and follows the changes. Now move the clients to the new cluster, and \
                           then run `quorate import --cut-over`.";
            return Ok(format!("{summary}\n{HIDDEN_KEYS}"));
        }
        sleep(PROGRESS_INTERVAL).await;
    }
}

/// Lets the new cluster take over. If clients wrote to the etcd directly in the last `observe` seconds,
/// refuses, or only warns if `force` is set.
pub(crate) async fn cut_over(cluster: &Cluster<'_>, force: bool, observe: u64) -> Result<String, Failure> {
    match find_direct_writes(cluster, observe, !force).await {
        Ok(None) => {}
        Ok(Some(text)) if force => warn(&format!("{text}. Later writes of these clients are lost")),
        Ok(Some(text)) => {
            let advice = "Move them to the new cluster first, or use --force";
            return Err(Failure::Refused(format!("{text}. {advice}")));
        }
        Err(error) if force => warn(&error.to_string()),
        Err(error) => return Err(error),
    }
    let advice = if warn_of_left_behind(cluster).await {
        "Not everything was copied. Stop the etcd as soon as nobody needs what the warnings name, and keep its data."
    } else {
        "Stop the etcd now, so that no client writes to it, and keep its data."
    };
    cluster.send(Method::POST, &format!("force={force}")).await?;
    loop {
        let status = cluster.status("").await?;
        match status.phase.as_str() {
            "finished" => {
                return Ok(format!(
                    "The new cluster has taken over with {} keys and directories. {}.\n{HIDDEN_KEYS}\n{advice}",
                    status.keys,
                    printable(&status.report)
                ));
            }
            "copying" => {
                return Err(Failure::Refused(format!("the etcd is still in charge: {}", status.report)));
            }
            "none" => return Err(Failure::Refused("the migration was aborted".to_owned())),
            _ => sleep(Duration::from_millis(100)).await,
        }
    }
}

/// Describes the writes that the etcd has applied, but that no member of the new cluster has forwarded.
///
/// The member may have observed the copy for less than `seconds`. With `may_wait`, waits for the rest.
async fn find_direct_writes(
    cluster: &Cluster<'_>,
    seconds: u64,
    may_wait: bool,
) -> Result<Option<String>, Failure> {
    loop {
        let status = cluster.status(&format!("seconds={seconds}")).await?;
        if status.source_lost && !may_wait {
            return Ok(None);
        }
        let status = status.check_source()?;
        if let Some(text) = direct_writes(&status, &forwarded_writes(cluster, seconds).await?) {
            return Ok(Some(format!(
                "in the last {seconds} s, clients have written to the etcd directly: {text}"
            )));
        }
        let missing = seconds.saturating_sub(status.observed_seconds.unwrap_or(seconds));
        if missing == 0 || !may_wait {
            return Ok(None);
        }
        println!("Looking for clients of the etcd for another {missing} s");
        sleep(Duration::from_secs(missing).min(5 * PROGRESS_INTERVAL)).await;
    }
}

/// The indexes of the writes that the members have forwarded in the last `seconds`, and some before.
async fn forwarded_writes(cluster: &Cluster<'_>, seconds: u64) -> Result<BTreeSet<u64>, Failure> {
    sleep(SETTLE).await;
    let mut forwarded = BTreeSet::new();
    let query = format!("seconds={}", seconds.saturating_add(COPY_DELAY_MAX));
    for (member, ways) in cluster.client.members_with_ways().await? {
        let mut status = Err(Error::NoEndpoints.into());
        for way in &ways {
            status = Cluster { client: cluster.client.on_way(way)?, security: cluster.security }
                .status_now(&query)
                .await;
            if status.is_ok() {
                break;
            }
        }
        match status {
            Ok(status) => forwarded.extend(status.forwarded),
            Err(error) => warn(&format!(
                "member {} does not answer, so the writes that it forwarded count as direct ones ({error})",
                member.name
            )),
        }
    }
    Ok(forwarded)
}

/// Describes the changes that did not come through the members and are not expiries.
fn direct_writes(status: &Status, forwarded: &BTreeSet<u64>) -> Option<String> {
    let events: BTreeSet<u64> = status.events.iter().map(|event| event.index).collect();
    let direct =
        status.events.iter().filter(|event| event.action != "expire" && !forwarded.contains(&event.index));
    let keys: BTreeSet<&str> = direct.map(|event| event.key.as_str()).collect();
    let first = events.first().copied().unwrap_or(status.index + 1);
    let first = status.start_index.map_or(first, |start| first.min(start + 1));
    let unseen = (first..=status.index).filter(|index| !events.contains(index) && !forwarded.contains(index));
    match (keys.len(), unseen.count()) {
        (0, 0) => None,
        (0, unseen) => Some(format!("{unseen} changes without an event, which are mostly refreshed TTLs")),
        (count, _) => {
            let shown: Vec<_> =
                keys.into_iter().take(NAMES_SHOWN).map(|key| report::name(key.as_bytes())).collect();
            Some(format!("{count} keys, for example {}", shown.join(", ")))
        }
    }
}

/// The new cluster, or one of its members.
pub(crate) struct Cluster<'a> {
    client: Client,
    security: &'a ConnectionArgs,
}

impl<'a> Cluster<'a> {
    pub(crate) fn new(urls: &[String], security: &'a ConnectionArgs) -> Result<Self, Failure> {
        Ok(Self { client: security.client_of(urls)?, security })
    }

    /// Whether these are members of a Quorate cluster. Otherwise, they have no migrations.
    pub(crate) async fn is_quorate(&self) -> Result<bool, Failure> {
        let (status, _) = self.client.migration(Method::GET, "").await?;
        Ok(status != 404)
    }

    /// Reads the status. Tries again for a while, because members may be restarted.
    async fn status(&self, query: &str) -> Result<Status, Failure> {
        let started = Instant::now();
        loop {
            match self.status_now(query).await {
                Err(Failure::NoAnswer(_)) if started.elapsed() < RETRY_TIMEOUT => {
                    sleep(PROGRESS_INTERVAL).await;
                }
                result => return result,
            }
        }
    }

    async fn status_now(&self, query: &str) -> Result<Status, Failure> {
        let body = self.send(Method::GET, query).await?;
        serde_json::from_str(&body).map_err(|error| Failure::Refused(error.to_string()))
    }

    /// Sends a request to the first member that answers, and returns the body of the response.
    async fn send(&self, method: Method, parameters: &str) -> Result<String, Failure> {
        let (status, body) = self.client.migration(method, parameters).await?;
        let body = String::from_utf8_lossy(&body).into_owned();
        match status {
            200 => Ok(body),
            404 => {
                let urls = self.client.endpoint_names().join(",");
                Err(Failure::Refused(format!("{urls} is not a Quorate cluster")))
            }
            500.. => Err(Failure::NoAnswer(message(&body))),
            _ => Err(Failure::Refused(message(&body))),
        }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error {
            Error::Cluster(failures) => {
                let failures =
                    failures.iter().map(|failure| format!("{}: {}", failure.endpoint, failure.text));
                Self::NoAnswer(failures.collect::<Vec<_>>().join("; "))
            }
            error => Self::Refused(error.to_string()),
        }
    }
}

/// The text in `{"message":"..."}`.
fn message(body: &str) -> String {
    #[derive(Deserialize)]
    struct Message {
        message: String,
    }
    serde_json::from_str(body).map_or_else(|_| body.trim().to_owned(), |Message { message }| message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn direct_writes_are_found() {
        let event =
            |index, action: &str| WriteEvent { index, action: action.into(), key: format!("/{index}") };
        let status = Status {
            index: 14,
            events: vec![event(10, "set"), event(11, "expire"), event(12, "set")],
            ..Status::default()
        };
        let found = |forwarded: &[u64]| direct_writes(&status, &forwarded.iter().copied().collect());
        assert_eq!(found(&[10, 12, 13, 14]), None);
        assert!(found(&[10, 12, 13]).unwrap().contains("1 changes without an event"));
        assert_eq!(found(&[13, 14, 12]).unwrap(), "1 keys, for example /10");
    }
}
