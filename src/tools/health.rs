//! `quorate health`: the health check for a container that has no `curl`.

use super::connection::ConnectionArgs;
use super::tool::{Failure, Tool, print};

/// Check one member's /health endpoint. No login is required
#[derive(clap::Parser)]
#[command(
    name = "quorate health",
    after_help = "The first endpoint that responds decides.\n\n\
                  Exit status: 0 it is healthy, 1 it is not, or none responds, 2 wrong arguments."
)]
pub(super) struct Args {
    #[command(flatten)]
    connection: ConnectionArgs,
}

impl Tool for Args {
    async fn execute(self) -> Result<(), Failure> {
        let (client, mut failures) = (self.connection.guest()?, Vec::new());
        for url in client.endpoint_names() {
            match client.health(&url).await {
                Ok(true) => return Ok(print(&format!("{url} is healthy\n"))?),
                Ok(false) => return Err(format!("{url} is not healthy; `quorate status` says why").into()),
                Err(error) => failures.push(error.to_string().trim_end().to_owned()),
            }
        }
        Err(failures.join("; ").into())
    }
}
