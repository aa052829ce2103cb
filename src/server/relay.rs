//! Forwards TCP connections of clients to fixed addresses in turn, for `etcd gateway`. TLS passes through.

use crate::net::resolver;
use crate::net::tcp::tune;
use crate::net::unix_socket::Acceptor;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

/// A connection goes to the next member after this time.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause after a failed `accept`, which mostly lacks a file descriptor.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The members to which connections go.
pub(crate) struct Relay {
    /// Each `host:port`, with the time of its last failure.
    members: Mutex<Vec<(String, Option<Instant>)>>,
    /// How long a member that has refused a connection is only tried after all others.
    retry_delay: Duration,
    /// Reports that a member can be reached again (true), or no longer.
    report: fn(&str, bool),
}

impl Relay {
    pub(crate) fn new(addresses: Vec<String>, retry_delay: Duration, report: fn(&str, bool)) -> Arc<Self> {
        let members = Mutex::new(addresses.into_iter().map(|address| (address, None)).collect());
        Arc::new(Self { members, retry_delay, report })
    }

    fn members(&self) -> MutexGuard<'_, Vec<(String, Option<Instant>)>> {
        self.members.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The order in which the next connection tries the members.
    fn next_order(&self) -> Vec<String> {
        let mut members = self.members();
        members.sort_by_key(|(_, failed)| failed.is_some_and(|failed| failed.elapsed() < self.retry_delay));
        let order: Vec<String> = members.iter().map(|(address, _)| address.clone()).collect();
        members.rotate_left(order.len().min(1));
        order
    }

    fn note(&self, address: &str, failed: Option<Instant>) {
        for (_, known) in self.members().iter_mut().filter(|(known, _)| known == address) {
            if std::mem::replace(known, failed).is_some() != failed.is_some() {
                (self.report)(address, failed.is_none());
            }
        }
    }

    /// Accepts connections for ever. Those that are open outlive this future.
    pub(crate) async fn serve(self: Arc<Self>, listener: Acceptor) {
        loop {
            match listener.accept().await {
                Ok((client, _)) => drop(tokio::spawn(Arc::clone(&self).forward(client))),
                Err(_) => sleep(ACCEPT_PAUSE).await,
            }
        }
    }

    async fn forward(self: Arc<Self>, mut client: TcpStream) {
        for address in self.next_order() {
            let Ok(Some(mut member)) = timeout(CONNECT_TIMEOUT, connect(&address)).await else {
                self.note(&address, Some(Instant::now()));
                continue;
            };
            self.note(&address, None);
            // A Unix socket has none of these options.
            _ = (tune(&client), tune(&member));
            _ = tokio::io::copy_bidirectional(&mut client, &mut member).await;
            return;
        }
    }
}

/// Connects to `host:port`.
async fn connect(address: &str) -> Option<TcpStream> {
    let (host, port) = address.rsplit_once(':')?;
    resolver::connect(host.trim_matches(['[', ']']), port.parse().ok()?, CONNECT_TIMEOUT).await.ok()
}

#[cfg(test)]
#[test]
fn members_take_turns_and_a_failed_one_comes_last() {
    let orders_after_failure = |delay| {
        let relay =
            Relay::new(["a", "b", "c"].map(str::to_owned).into(), Duration::from_secs(delay), |_, _| ());
        let orders = || [(); 3].map(|()| relay.next_order().concat());
        assert_eq!(orders(), ["abc", "bca", "cab"]);
        relay.note("a", Some(Instant::now()));
        orders()
    };
    assert_eq!(orders_after_failure(60), ["bca", "cba", "bca"]);
    assert!(orders_after_failure(0).iter().any(|order| order.starts_with('a')));
}
