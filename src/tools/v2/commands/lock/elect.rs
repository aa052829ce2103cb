//! `elect`: keeps this process the leader of an election.

use super::hold::{hold, release, warn_of_rival};
use super::retry::{RETRY, TTL, connect, report_retry, ttl};
use crate::embed::{Client, Error, Lease};
use crate::tools::cli::failure::{BAD_ARGS, Failure, SERVER_ERROR};
use crate::tools::cli::signals::{Signals, interrupted};
use crate::tools::v2::command::{Command, Context};
use crate::v2_client::{Node, Response};
use std::time::{Duration, SystemTime};
use tokio_util::sync::CancellationToken;

pub(in crate::tools::v2::commands) const COMMAND: Command = Command::new(
    "elect",
    "become and remain the leader of an election",
    "<key> <value> [-- <command> [args...]]",
    |context| Box::pin(run(context)),
)
.description(
    "Waits until <key> does not exist, creates it with <value>, and keeps it until\n   \
     CTRL+C. So \"etcdctl get <key>\" prints the leader. After the election, this\n   \
     command prints <value>, or with \"--output extended\" also a fencing token: the\n   \
     Created-Index, which is higher for each leader.\n\n   \
     With a command, runs it while this process is the leader, like \"lock\".\n\n   \
     Needs Quorate or etcd 2.3 and later.",
)
.flags(&[TTL]);

async fn run(context: &Context<'_>) -> Result<(), Failure> {
    let [key, value, command @ ..] = context.command.args.as_slice() else {
        return Err(Failure::error(BAD_ARGS, "key and value required"));
    };
    let mut signals = Signals::new()?;
    let ttl = Duration::from_secs(ttl(context)?);
    let client = Client::over_http(connect(context).await?);
    let mut backoff = RETRY;
    let retry = |error| match error {
        Error::NoQuorum(_) | Error::MaybeApplied(_) | Error::Unavailable(_) | Error::NoSpace(_) => {
            report_retry(key, &error);
            Ok(backoff.pause())
        }
        error => Err(error),
    };
    let give_up = CancellationToken::new();
    let elected = match signals.attempt(client.elect(key, value, ttl, retry, &give_up), &give_up).await {
        Ok(elected) => elected.map_err(|error| Failure::error(SERVER_ERROR, error))?,
        Err((signal, elected)) => {
            if let Some(Ok(Some(lease))) = elected {
                release(&lease).await;
            }
            return Err(interrupted(signal));
        }
    };
    let lease = elected.expect("only a signal ends the campaign");
    if command.is_empty() {
        context.print(&creation(&lease, value, ttl))?;
    }
    hold(lease, command, &mut signals, warn_of_rival(&client, key)).await
}

/// Describes the new key as `mk` would.
fn creation(lease: &Lease, value: &str, ttl: Duration) -> Response {
    let index = lease.created_index();
    let expiration = SystemTime::now().checked_add(ttl).map(prost_types::Timestamp::from);
    let node = Node {
        key: lease.key().to_owned(),
        value: Some(value.to_owned()),
        created_index: index,
        modified_index: index,
        expiration: expiration.map(|time| time.to_string()),
        ttl: ttl.as_secs().try_into().ok(),
        ..Node::default()
    };
    Response { action: "create".to_owned(), node, etcd_index: index, ..Response::default() }
}
