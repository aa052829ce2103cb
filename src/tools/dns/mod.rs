//! `quorate dns`: answers DNS queries for the services from a copy of their keys.
//!
//! A message arrives in `sockets`. `responder` checks it, and `answer` finds its records in the `zone`.
//! No query waits for the cluster.

mod answer;
mod metrics;
mod responder;
mod sockets;
mod zone;

pub(super) use responder::Responder;
pub(super) use sockets::Sockets;

use super::cli::log::queue_stderr;
use super::cli::signals::stop_signal;
use super::connection::ConnectionArgs;
use super::listener::start_metrics;
use super::lookup::{Prefix, feed};
use super::tool::{Failure, Tool};
use std::net::SocketAddr;

pub(super) const DEFAULT_DOMAIN: &str = "quorate.internal";

/// Answer DNS queries for the services, even while no member is reachable
#[derive(Debug, clap::Parser)]
#[command(
    name = "quorate dns",
    after_help = "If the key /services/web/1 contains 10.0.0.1:80, then web.quorate.internal has an A record, and \
                  _web._tcp.quorate.internal an SRV record. Names outside of the domain are refused.\n\n\
                  Exit status: 0 after a signal, 1 the port is in use or the first read is refused, 2 wrong arguments."
)]
pub(super) struct Args {
    /// Where to listen, for UDP and TCP. Anyone who can reach this port can read the addresses
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:8053", env = "QUORATE_DNS_LISTEN")]
    listen: SocketAddr,
    /// The key prefix under which services register
    #[arg(long, default_value = "/services", env = "QUORATE_DNS_PREFIX")]
    prefix: Prefix,
    /// The DNS domain for service names
    #[arg(long, default_value = DEFAULT_DOMAIN, env = "QUORATE_DNS_DOMAIN")]
    domain: answer::Domain,
    /// Serve /metrics at this address
    #[arg(long, value_name = "HOST:PORT", env = "QUORATE_DNS_LISTEN_METRICS")]
    listen_metrics: Option<String>,
    #[command(flatten)]
    connection: ConnectionArgs,
}

impl Tool for Args {
    async fn execute(self) -> Result<(), Failure> {
        queue_stderr()?;
        let client = feed::client(self.connection.client()?);
        let stopped = stop_signal()?;
        let responder = Responder::new(self.domain.clone(), self.listen.ip());
        let sockets = Sockets::bind(self.listen).await;
        let sockets = sockets.map_err(|error| format!("cannot listen on {}: {error}", self.listen))?;
        if let Some(address) = self.listen_metrics.filter(|address| !address.is_empty()) {
            let responder = responder.clone();
            start_metrics(&address, move || responder.metrics()).await?;
        }
        feed::log(format_args!("answering for {} on {}", self.domain, sockets.address()?));
        if self.listen.ip().is_unspecified() {
            feed::log(
                "UDP may work only at the first address of each interface; name an address in --listen to be sure",
            );
        }

        // The zone changes on this thread, and the runtime's worker answers the queries.
        let serving = tokio::spawn(sockets.serve(responder.clone()));
        tokio::select! {
            Err(refusal) = responder.follow(&client, &self.prefix, feed::log) => Err(refusal.into()),
            ended = serving => match ended?? {},
            () = stopped => Ok(()),
        }
    }
}
