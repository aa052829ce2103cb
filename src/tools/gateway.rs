//! `etcd gateway start`: forwards TCP connections to the members, so that clients need only one address.

use crate::net::unix_socket::Acceptor;
use crate::server::relay::Relay;
use crate::text::user_input;
use crate::tools::cli::failure::print_stderr;
use crate::tools::cli::log::queue_stderr;
use crate::tools::cli::signals::stop_signal;
use crate::tools::tool::{Failure, Tool};
use clap::{Parser, ValueEnum};
use std::time::Duration;
use tokio::net::TcpListener;

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Action {
    Start,
}

/// The arguments after `etcd gateway`.
#[derive(Debug, Parser)]
#[command(
    name = "etcd gateway",
    about = "Forward each TCP connection to a member, round-robin. TLS passes through."
)]
pub(crate) struct Args {
    /// What to do
    action: Action,
    /// Client URLs of the members
    #[arg(long, value_name = "URL", value_delimiter = ',', default_value = "127.0.0.1:2379", value_parser = parse_endpoint)]
    endpoints: Vec<String>,
    /// Where to listen for clients
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:23790")]
    listen_addr: String,
    /// How long a member that has refused a connection is only tried after all others
    #[arg(long, value_name = "TIME", default_value = "1m", value_parser = user_input::duration)]
    retry_delay: Duration,
}

/// Returns `host:port`.
fn parse_endpoint(text: &str) -> Result<String, String> {
    let url = user_input::endpoint(text, false)?;
    let (host, port) = url.host_str().zip(url.port_or_known_default()).ok_or("it must be HOST:PORT")?;
    Ok(format!("{host}:{port}"))
}

impl Tool for Args {
    async fn execute(self) -> Result<(), Failure> {
        serve(self).await
    }
}

async fn serve(
    Args { action: Action::Start, endpoints, listen_addr, retry_delay }: Args,
) -> Result<(), Failure> {
    queue_stderr()?;
    let stopped = stop_signal()?;
    let address = if listen_addr.contains("://") { listen_addr } else { format!("http://{listen_addr}") };
    let address = address.parse::<crate::net::url::HttpUrl>()?.listen_address();
    if endpoints.contains(&address) {
        return Err(format!("{address} is the address of the gateway itself").into());
    }
    let listener =
        TcpListener::bind(&address).await.map_err(|error| format!("cannot listen on {address}: {error}"))?;
    print_stderr(format_args!("ready to proxy client requests from {address} to {}", endpoints.join(", ")));
    let relay = Relay::new(endpoints, retry_delay, |address, is_reachable| {
        let state = if is_reachable { "can be reached again" } else { "cannot be reached" };
        print_stderr(format_args!("{address} {state}"));
    });
    tokio::select! {
        () = relay.serve(Acceptor::Tcp(listener)) => {}
        () = stopped => {}
    }
    Ok(())
}
