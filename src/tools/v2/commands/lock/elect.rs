//! `elect`: keeps this process the leader of an election.

use super::hold::{Claim, hold, release};
use super::retry::{RETRY, TTL, connect, report_retry, ttl};
use crate::embed::{Client, Error, Lease};
use crate::tools::cli::failure::{BAD_ARGS, Failure, SERVER_ERROR};
use crate::tools::cli::job::options::WAIT_BACKGROUND;
use crate::tools::cli::job::{Daemons, Waiting, holder_name};
use crate::tools::cli::log;
use crate::tools::cli::signals::{Signals, interrupted};
use crate::tools::v2::command::{Command, Context, Surplus};
use crate::v2_client::{Node, Response};
use std::convert::Infallible;
use std::time::{Duration, SystemTime};
use tokio_util::sync::CancellationToken;

pub(in crate::tools::v2::commands) const COMMAND: Command = Command::new(
    "elect",
    "campaign in a leader election, and stay the leader",
    "<key> <value> [-- <command> [args...]]",
    |context| Box::pin(run(context)),
)
.description(
    "Waits until <key> does not exist, creates it with <value>, and keeps it until\n   \
     CTRL+C. So \"etcdctl get <key>\" prints the leader. After the election, this\n   \
     command prints <value>, or with \"--output extended\" also a fencing token: the\n   \
     Created-Index, which is higher for each leader.\n\n   \
     With a command, runs it while this process is the leader, like \"lock\". But\n   \
     this process also stays the leader while daemons of the command run.\n\n   \
     Needs Quorate or etcd 2.3 and later.",
)
.flags(&[TTL, WAIT_BACKGROUND])
.surplus(Surplus::JobAfter(2));

async fn run(context: &Context<'_>) -> Result<(), Failure> {
    let [key, value, ..] = context.command.args.as_slice() else {
        return Err(Failure::error(BAD_ARGS, "key and value required"));
    };
    log::queue_stderr()?;
    let mut signals = Signals::for_lock(!context.job.is_empty())?;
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
    let waiting = Waiting::new(key, &context.command).map_err(|error| Failure::error(BAD_ARGS, error))?;
    let attempt = tokio::select! {
        attempt = signals.attempt(Box::pin(client.elect(key, value, ttl, retry, &give_up)), &give_up) => attempt,
        never = Box::pin(name_leader(&client, key, value, &waiting)) => match never {},
    };
    let elected = match attempt {
        Ok(elected) => elected.map_err(|error| Failure::error(SERVER_ERROR, error))?,
        Err((signal, elected)) => {
            if let Some(Ok(Some(lease))) = elected {
                release(&lease).await;
            }
            return Err(interrupted(signal));
        }
    };
    let lease = elected.expect("only a signal ends the campaign");
    let print = |lease: &Lease| context.print(&creation(lease, value, ttl));
    let claim = Claim {
        client: &client,
        name: key,
        value,
        waiting: &waiting,
        excludes_v3: false,
        daemons: Daemons::Awaited,
    };
    Box::pin(hold(context, lease, &claim, &mut signals, print)).await
}

/// Tells a waiting candidate who leads, or who holds a lock with this name.
async fn name_leader(client: &Client, key: &str, own_value: &str, waiting: &Waiting) -> Infallible {
    waiting.next_check().reached().await;
    let nodes = match client.get(key).await {
        Err(Error::IsDirectory(_)) => client.list(key).recursive().await.map(|listing| listing.nodes),
        found => found.map(|node| vec![node]),
    };
    // After a slow response, the key may be that of this process.
    let others = nodes.into_iter().flatten().filter(|node| !node.dir && node.value != own_value);
    if let Some(node) = others.min_by_key(|node| node.created_index) {
        let holder = match node.ttl {
            Some(_) => holder_name(node.key, node.value),
            None => format!("{}, which has no TTL", holder_name(node.key, "")),
        };
        // An election has no deadline.
        _ = waiting.blocked_by(&holder);
    }
    std::future::pending().await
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
