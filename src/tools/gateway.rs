//! `etcd gateway start`: forwards TCP connections to the members, so that clients need only one address.

use crate::tools::tool::{Failure, Tool};
use crate::typed;
use clap::{Parser, ValueEnum};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio::net::{TcpListener, TcpStream};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{sleep, timeout};

/// A connection goes to the next member after this time.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause after a failed `accept`, which mostly lacks a file descriptor.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Action {
    Start,
}

/// The arguments after `etcd gateway`.
#[derive(Debug, Parser)]
#[command(
    name = "etcd gateway",
    about = "Forward each TCP connection to one of the members, in turn. TLS passes through."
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
    #[arg(long, value_name = "TIME", default_value = "1m", value_parser = typed::duration)]
    retry_delay: Duration,
}

/// Returns `host:port`.
fn parse_endpoint(text: &str) -> Result<String, String> {
    let url = typed::endpoint(text, false)?;
    let (host, port) = url.host_str().zip(url.port_or_known_default()).ok_or("it must be HOST:PORT")?;
    Ok(format!("{host}:{port}"))
}

/// The addresses of the members, each with the time of its last failure.
struct Members(Mutex<Vec<(String, Option<Instant>)>>);

impl Members {
    /// The order in which the next connection tries the members.
    fn next_order(&self, retry_delay: Duration) -> Vec<String> {
        let mut members = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        members.sort_by_key(|(_, failed)| failed.is_some_and(|failed| failed.elapsed() < retry_delay));
        let order = members.iter().map(|(address, _)| address.clone()).collect();
        members.rotate_left(1);
        order
    }

    fn note(&self, address: &str, failed: Option<Instant>) {
        let mut members = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        for (_, known) in members.iter_mut().filter(|(known, _)| known == address) {
            if std::mem::replace(known, failed).is_some() != failed.is_some() {
                eprintln!(
                    "{address} {}",
                    if failed.is_some() { "cannot be reached" } else { "can be reached again" }
                );
            }
        }
    }
}

impl Tool for Args {
    async fn execute(self) -> Result<(), Failure> {
        serve(self).await
    }
}

async fn serve(
    Args { action: Action::Start, endpoints, listen_addr, retry_delay }: Args,
) -> Result<(), Failure> {
    let (mut terminate, mut interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    let address = if listen_addr.contains("://") { listen_addr } else { format!("http://{listen_addr}") };
    let address = address.parse::<crate::url::HttpUrl>()?.listen_address();
    if endpoints.contains(&address) {
        return Err(format!("{address} is the address of the gateway itself").into());
    }
    let listener =
        TcpListener::bind(&address).await.map_err(|error| format!("cannot listen on {address}: {error}"))?;
    eprintln!("ready to proxy client requests from {address} to {}", endpoints.join(", "));
    let members =
        Arc::new(Members(Mutex::new(endpoints.into_iter().map(|address| (address, None)).collect())));
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            _ = terminate.recv() => return Ok(()),
            _ = interrupt.recv() => return Ok(()),
        };
        match accepted {
            Ok((client, _)) => drop(tokio::spawn(forward(client, Arc::clone(&members), retry_delay))),
            Err(_) => sleep(ACCEPT_PAUSE).await,
        }
    }
}

async fn forward(mut client: TcpStream, members: Arc<Members>, retry_delay: Duration) -> std::io::Result<()> {
    for address in members.next_order(retry_delay) {
        let Ok(Ok(mut member)) = timeout(CONNECT_TIMEOUT, TcpStream::connect(&address)).await else {
            members.note(&address, Some(Instant::now()));
            continue;
        };
        members.note(&address, None);
        for stream in [&client, &member] {
            stream.set_nodelay(true)?;
            rustix::net::sockopt::set_socket_keepalive(stream, true)?;
        }
        return tokio::io::copy_bidirectional(&mut client, &mut member).await.map(drop);
    }
    Ok(())
}

#[cfg(test)]
#[test]
fn members_take_turns_and_a_failed_one_comes_last() {
    let members = Members(Mutex::new(["a", "b", "c"].map(|name| (name.to_owned(), None)).into()));
    let orders = |delay| [(); 3].map(|()| members.next_order(Duration::from_secs(delay)).concat());
    assert_eq!(orders(60), ["abc", "bca", "cab"]);
    members.note("a", Some(Instant::now()));
    assert_eq!(orders(60), ["bca", "cba", "bca"]);
    assert!(orders(0).iter().any(|order| order.starts_with('a')));
}
