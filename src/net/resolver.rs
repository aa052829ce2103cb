//! Looks up host names for callers that cannot wait for a slow name server.
//!
//! If the first server in `resolv.conf` is silent, each look-up takes 5 seconds, which is longer than an attempt to
//! connect may take. So a look-up outlives the attempt that began it, and the next attempt uses its answer:
//!
//! ```text
//!  look-ups   |------ first ------|   |------ second ------|
//!  attempts   fails   fails   fails   uses the first answer    uses the second one
//! ```
//!
//! A name server that responds quickly is asked for each attempt, so nothing is cached then.

use super::tcp;
use futures_util::future::select_all;
use reqwest::Url;
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs as _};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::timeout;

/// The previous answer is used when a look-up has run for this long.
const FRESH_WAIT: Duration = Duration::from_millis(250);

/// How long [`await_first_answer`] lets a look-up run. Enough for two silent name servers.
const FIRST_WAIT: Duration = Duration::from_secs(12);

/// A longer look-up is logged.
const SLOW: Duration = Duration::from_secs(2);

/// Upper bound of the remembered names, and so of the threads. Other machines choose some of the names.
const HOSTS_MAX: usize = 1024;

static HOSTS: Mutex<BTreeMap<String, watch::Sender<Host>>> = Mutex::new(BTreeMap::new());

#[derive(Default)]
struct Host {
    /// The answer of the last look-up that has ended.
    answer: Option<Result<Vec<SocketAddr>, String>>,
    /// When the running look-up began.
    began: Option<Instant>,
    was_slow: bool,
}

/// Returns the addresses of a host, which may be an IP address without brackets.
///
/// # Errors
/// The text names the host. The kind is `TimedOut` if its first look-up has not ended within `patience`.
pub(crate) async fn resolve(host: &str, port: u16, patience: Duration) -> io::Result<Vec<SocketAddr>> {
    let ask_system = |host: &str| look_up(host, 0);
    let mut addresses = match host.parse::<IpAddr>() {
        Ok(ip) => vec![(ip, 0).into()],
        Err(_) => resolve_with(host, patience, ask_system).await?,
    };
    for address in &mut addresses {
        address.set_port(port);
    }
    Ok(addresses)
}

/// Asks the system for the addresses of a host, and blocks until it answers.
///
/// `localhost` is always the loopback interface (RFC 6761). If `/etc/hosts` lacks it, a search domain could lead elsewhere.
pub(crate) fn look_up(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    if host.strip_suffix('.').unwrap_or(host).eq_ignore_ascii_case("localhost") {
        return Ok(vec![(Ipv4Addr::LOCALHOST, port).into(), (Ipv6Addr::LOCALHOST, port).into()]);
    }
    Ok((host, port).to_socket_addrs()?.collect())
}

/// Connects to the first address of a host that accepts. `patience` is for [`resolve`].
pub(crate) async fn connect(host: &str, port: u16, patience: Duration) -> io::Result<TcpStream> {
    tcp::connect(&resolve(host, port, patience).await?).await
}

/// Waits until the host of one of these URLs has been looked up once, or needs no look-up.
///
/// A caller that tries each endpoint only once has no next attempt that could use a late answer.
pub(crate) async fn await_first_answer(urls: &[Url]) {
    let mut lookups = Vec::new();
    for url in urls {
        let Some(host) = url.domain() else { return };
        let Some(patience) = first_wait_left(host) else { return };
        lookups.push(Box::pin(resolve(host, 0, patience)));
    }
    if !lookups.is_empty() {
        // The attempt to connect reports a failure.
        _ = select_all(lookups).await;
    }
}

/// `None` if the first look-up of a host has ended, or has run for [`FIRST_WAIT`].
fn first_wait_left(host: &str) -> Option<Duration> {
    let hosts = HOSTS.lock().unwrap_or_else(PoisonError::into_inner);
    match hosts.get(host).map(watch::Sender::borrow).as_deref() {
        Some(Host { answer: Some(_), .. }) => None,
        Some(Host { began: Some(began), .. }) => FIRST_WAIT.checked_sub(began.elapsed()),
        _ => Some(FIRST_WAIT),
    }
}

/// Blocks until the name server has answered.
type LookUp = fn(&str) -> io::Result<Vec<SocketAddr>>;

async fn resolve_with(host: &str, patience: Duration, look_up: LookUp) -> io::Result<Vec<SocketAddr>> {
    let mut state = begin(host, look_up)?;
    let (began, wait) = match &*state.borrow() {
        Host { answer: Some(_), began: Some(began), .. } => {
            (Some(*began), FRESH_WAIT.saturating_sub(began.elapsed()))
        }
        Host { began, .. } => (*began, patience),
    };
    if began.is_some() {
        _ = timeout(wait, state.wait_for(|state| state.began != began)).await;
    }

    let answer = state.borrow().answer.clone();
    let late = || {
        io::Error::new(io::ErrorKind::TimedOut, format!("the name server has not answered for {host} yet"))
    };
    answer.ok_or_else(late)?.map_err(|reason| io::Error::other(format!("cannot look up {host}: {reason}")))
}

/// Starts a look-up, unless one runs. It has its own thread, because a runtime waits for its blocking tasks when it ends.
fn begin(host: &str, look_up: LookUp) -> io::Result<watch::Receiver<Host>> {
    let mut hosts = HOSTS.lock().unwrap_or_else(PoisonError::into_inner);
    if hosts.len() >= HOSTS_MAX && !hosts.contains_key(host) {
        hosts.retain(|_, state| state.borrow().began.is_some());
        if hosts.len() >= HOSTS_MAX {
            return Err(io::Error::other(format!("cannot look up {host}: too many look-ups run")));
        }
    }
    let state = hosts.entry(host.to_owned()).or_default();
    if state.borrow().began.is_none() {
        let (name, shared) = (host.to_owned(), state.clone());
        state.send_modify(|state| state.began = Some(Instant::now()));
        let thread = std::thread::Builder::new().name("look-up".to_owned());
        if let Err(error) = thread.spawn(move || run(&name, look_up, &shared)) {
            state.send_modify(|state| state.began = None);
            return Err(error);
        }
    }
    Ok(state.subscribe())
}

fn run(host: &str, look_up: LookUp, state: &watch::Sender<Host>) {
    let began = Instant::now();
    let answer = Some(look_up(host).map_err(|error| error.to_string()));
    let was_slow = began.elapsed() > SLOW;
    let before = state.send_replace(Host { answer, began: None, was_slow });
    if was_slow && !before.was_slow {
        let seconds = began.elapsed().as_secs();
        tracing::warn!(host, seconds, "a look-up was slow: check the name servers in /etc/resolv.conf");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::LazyLock;

    type Answer = io::Result<Vec<SocketAddr>>;

    #[tokio::test]
    async fn a_slow_look_up_serves_the_next_caller() {
        static SERVER: LazyLock<(crossbeam_channel::Sender<Answer>, crossbeam_channel::Receiver<Answer>)> =
            LazyLock::new(crossbeam_channel::unbounded);
        let ask = |patience| resolve_with("slow.test", patience, |_| SERVER.1.recv().unwrap());
        let answer = async |answer: Answer| {
            let mut state = HOSTS.lock().unwrap()["slow.test"].subscribe();
            SERVER.0.send(answer).unwrap();
            state.wait_for(|state| state.began.is_none()).await.unwrap();
        };
        let address = |last| vec![SocketAddr::from(([10, 0, 0, last], 0))];

        assert_eq!(first_wait_left("slow.test"), Some(FIRST_WAIT));
        let late = ask(Duration::ZERO).await.unwrap_err();
        assert!(late.kind() == io::ErrorKind::TimedOut && late.to_string().contains("slow.test"), "{late}");
        for last in [1, 2] {
            answer(Ok(address(last))).await;
            assert_eq!(ask(Duration::MAX).await.unwrap(), address(last));
            assert_eq!(first_wait_left("slow.test"), None);
        }
        answer(Err(io::Error::other("unknown"))).await;
        assert_eq!(ask(Duration::MAX).await.unwrap_err().to_string(), "cannot look up slow.test: unknown");
    }

    #[tokio::test]
    async fn an_address_needs_no_look_up() {
        assert_eq!(resolve("::1", 7, Duration::ZERO).await.unwrap(), ["[::1]:7".parse().unwrap()]);
    }
}
