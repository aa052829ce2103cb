//! `quorate archive`: keeps a continuous backup in a directory.

mod follow;
mod metrics;

use crate::text::user_input;
use crate::tools::cli::log::queue_stderr;
use crate::tools::cli::signals::stop_signal;
use crate::tools::connection::ConnectionArgs;
use crate::tools::listener::start_metrics;
use crate::tools::remote::Remote;
use crate::tools::tool::{Failure, Tool};
use crate::transfer::archive::Writer;
use clap::Parser;
use follow::Follower;
use metrics::Lag;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// The arguments after `quorate archive`.
#[derive(Debug, Parser)]
#[command(
    name = "quorate archive",
    about = "Back up a cluster continuously, for point-in-time recovery. New members are discovered automatically. \
             With authentication, this requires the root role.",
    after_help = "`quorate check DIR` verifies the archive, and shows the period that it covers. \
                  `quorate restore DIR --until POINT` creates a new cluster from it, and \
                  `quorate undo --from DIR` restores individual keys.\n\n\
                  Exit status: 0 after a signal, 1 a disk error, or the members rejected the request, 2 wrong arguments."
)]
pub(crate) struct Args {
    /// The archive directory. An existing archive is resumed
    dir: PathBuf,
    /// Retention period, such as 12h or 30d. The archive remembers it [default for a new archive: 7d]
    #[arg(long, value_name = "TIME", env = "QUORATE_ARCHIVE_KEEP", value_parser = parse_keep)]
    keep: Option<Duration>,
    /// Serve /metrics at this address
    #[arg(long, value_name = "HOST:PORT", env = "QUORATE_ARCHIVE_LISTEN_METRICS")]
    listen_metrics: Option<String>,
    #[command(flatten)]
    connection: ConnectionArgs,
}

fn parse_keep(text: &str) -> Result<Duration, &'static str> {
    Some(user_input::duration(text)?)
        .filter(|keep| !keep.is_zero())
        .ok_or("it must be a time such as 12h or 30d")
}

impl Tool for Args {
    async fn execute(self) -> Result<(), Failure> {
        follow(self).await
    }
}

async fn follow(args: Args) -> Result<(), Failure> {
    let (remote, lag) =
        (Remote::new(&args.connection, "/v2/archive", "the role root")?, Arc::new(Lag::new()));
    queue_stderr()?;
    let stopped = stop_signal()?;
    let keep_ms = args.keep.map(|keep| u64::try_from(keep.as_millis()).unwrap_or(u64::MAX));
    let writer = Writer::open(&args.dir, keep_ms)?;
    if let Some(address) = args.listen_metrics.filter(|address| !address.is_empty()) {
        let lag = Arc::clone(&lag);
        start_metrics(&address, move || lag.encode()).await?;
    }
    tokio::select! {
        failure = Follower::new(writer, remote, lag).run() => Err(failure),
        () = stopped => Ok(()),
    }
}
