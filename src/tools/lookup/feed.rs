//! Gets the keys below a prefix from a cluster, for as long as a command runs.
//!
//! It uses a view of the v3 API, because that also shows the keys of v2.

use super::convention::Prefix;
use crate::embed::v3::{Client, KeyValue, Keys};
use crate::embed::{Error, Freshness, Snapshot, View};
use crate::net::backoff::Backoff;
use crate::text::printable;
use crate::tools::cli::failure::print_stderr;
use crate::v2_client;
use std::convert::Infallible;
use std::fmt::Display;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// How long the first keys wait for a quorum to confirm them. An ordinary election takes less.
const FIRST_CONFIRMATION: Duration = Duration::from_secs(3);

/// How long the last keys are used while the cluster refuses to show new ones. A change of roles takes less.
const REFUSAL_GRACE: Duration = Duration::from_secs(20);

/// How far the published keys can be trusted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Certainty {
    /// The cluster keeps refusing this client. Unlike in an outage, the keys change meanwhile, so they must not be used.
    Refused,
    /// They come from one member, which may be far behind. So a key that is missing may well exist.
    Unconfirmed,
    /// They were current, but no quorum confirms them now.
    Stale,
    Current,
}

/// Returns a client that also uses the members that it learns of.
pub(crate) fn client(settings: v2_client::Client) -> Client {
    Client::remote(settings, true)
}

/// Creates a view, also during an outage. It is stale only if no quorum has confirmed it in time.
pub(crate) async fn open(client: &Client, keys: Keys) -> Result<View<KeyValue>, Error> {
    let mut view = client.try_follow(keys, Freshness::Stale).await?;
    // The member may be far behind. Its keys are only better than none.
    let confirmed = async {
        while view.is_stale() {
            view.changed().await?;
        }
        Ok::<(), Error>(())
    };
    timeout(FIRST_CONFIRMATION, confirmed).await.unwrap_or(Ok(()))?;
    Ok(view)
}

/// Calls `publish` with the first `keys` of a prefix, and after each change of them or of their certainty.
///
/// Fails only if the cluster refuses the first read. Later, it keeps trying through all errors.
pub(crate) async fn run(
    client: &Client,
    prefix: &Prefix,
    keys: Keys,
    log: fn(String),
    mut publish: impl FnMut(Snapshot<KeyValue>, Certainty),
) -> Result<Infallible, String> {
    // A state is logged when it begins.
    let mut logged = String::new();
    let mut report = |state: String| {
        if logged != state {
            logged.clone_from(&state);
            log(state);
        }
    };
    let mut backoff = Backoff::OUTAGE;
    let mut view = loop {
        match Box::pin(open(client, keys.clone())).await {
            Ok(view) => break view,
            Err(error) if error.is_transient() => {
                report(format!("waiting for the keys of {prefix}: {error}"));
            }
            Err(error) => return Err(format!("cannot read {prefix}: {error}")),
        }
        sleep(backoff.pause()).await;
    };
    let mut without_quorum = Certainty::Unconfirmed;
    loop {
        let is_stale = view.is_stale();
        if !is_stale {
            without_quorum = Certainty::Stale;
        }
        publish(view.current(), if is_stale { without_quorum } else { Certainty::Current });
        report(if is_stale {
            format!("no quorum confirms the keys of {prefix}; using the last known ones")
        } else {
            format!("the keys of {prefix} are current")
        });
        let Err(mut error) = view.changed().await else { continue };

        // The user may have lost its permission for a moment. The new view needs a quorum, because the keys of a
        // single member can be older than the published ones.
        publish(view.current(), without_quorum);
        backoff = Backoff::OUTAGE;
        let mut first_refusal = None;
        view = loop {
            if !error.is_transient()
                && first_refusal.get_or_insert_with(Instant::now).elapsed() >= REFUSAL_GRACE
            {
                without_quorum = Certainty::Refused;
                publish(view.current(), without_quorum);
            }
            report(match without_quorum {
                Certainty::Refused => {
                    format!("cannot read {prefix}: {error}; the last known keys are too old to use")
                }
                _ => format!("cannot read {prefix}: {error}; using the last known keys"),
            });
            sleep(backoff.pause()).await;
            match Box::pin(client.try_follow(keys.clone(), Freshness::Confirmed)).await {
                Ok(view) => break view,
                Err(next) => error = next,
            }
        };
    }
}

/// Prints one line to stderr.
pub(crate) fn log(text: impl Display) {
    print_stderr(printable(&text.to_string()));
}
