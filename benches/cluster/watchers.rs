//! Measures many watchers of one key on one member: their memory, and the time until the last one
//! is notified.
//!
//! [`measure_floor`] measures the lower bound for that time: two threads write the same bytes to
//! the same number of sockets, and do nothing else.

use crate::failure::Failure;
use crate::figures::{Figures, Unit};
use crate::http::{self, Connection};
use crate::machine;
use crate::process::{Member, Product};
use std::io::Write as _;
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// Number of events.
const EVENTS: u32 = 3;

/// The benchmark fails if a watcher is not notified after this time.
const EVENT_TIMEOUT: Duration = Duration::from_secs(20);

/// Time for the client's tasks to start reading.
const START_READING: Duration = Duration::from_millis(100);

const KEY: &str = "/v2/keys/watched";

/// Opens long polls for one path.
async fn open(address: &str, path: &str, count: u32) -> Result<Vec<Connection>, Failure> {
    const AT_ONCE: u32 = 100;
    let request = http::get(&format!("{path}?wait=true"));
    let mut watching = Vec::new();
    for begin in (0..count).step_by(AT_ONCE as usize) {
        let mut opening = JoinSet::new();
        for _ in begin..count.min(begin + AT_ONCE) {
            let (address, request) = (address.to_owned(), request.clone());
            opening.spawn(async move {
                let mut connection = Connection::open(&address).await?;
                connection.begin(&request).await?;
                Ok::<Connection, Failure>(connection)
            });
        }
        while let Some(opened) = opening.join_next().await {
            watching.push(opened??);
        }
    }
    Ok(watching)
}

/// Triggers an event with `write`. Returns the time until the last watcher has received it.
async fn notify(
    watching: &mut Vec<Connection>,
    write: impl Future<Output = Result<(), Failure>>,
) -> Result<Duration, Failure> {
    let mut tasks = JoinSet::new();
    for mut connection in watching.drain(..) {
        tasks.spawn(async move {
            connection.finish().await?;
            Ok::<_, Failure>((connection, Instant::now()))
        });
    }
    tokio::time::sleep(START_READING).await;
    let (started, mut last) = (Instant::now(), Duration::ZERO);
    write.await?;
    while let Some(done) = tokio::time::timeout(EVENT_TIMEOUT, tasks.join_next()).await? {
        let (connection, received) = done??;
        last = last.max(received - started);
        watching.push(connection);
    }
    Ok(last)
}

pub(crate) async fn measure(
    product: Product,
    members: &[Member],
    count: u32,
    figures: &mut Figures,
) -> Result<(), Failure> {
    let Some(member) = members.last() else { return Ok(()) };
    let mut writer = Connection::open(&members[0].client).await?;
    writer.exchange(&http::put(KEY, "value=0")).await?;
    let before = machine::memory(member.pid(), "VmRSS");
    let mut watching = open(&member.client, KEY, count).await?;
    let after = machine::memory(member.pid(), "VmRSS");
    let each = after.saturating_sub(before) as f64 / f64::from(count.max(1));
    let title = format!("{count} watchers of one key on one member");
    figures.add(product, format!("{title}: memory each"), Unit::Bytes, each);
    let again = http::get(&format!("{KEY}?wait=true"));
    let (mut worst, mut processor) = (Duration::ZERO, 0.0);
    for event in 1..=EVENTS {
        let mut cpu = 0.0;
        let written = async {
            cpu = machine::cpu_time_of(member.pid());
            writer.exchange(&http::put(KEY, &format!("value={event}"))).await?;
            Ok(())
        };
        worst = worst.max(notify(&mut watching, written).await?);
        processor += machine::cpu_time_of(member.pid()) - cpu;
        if event == EVENTS {
            break;
        }
        // Opening the next long polls is not measured.
        for connection in &mut watching {
            connection.begin(&again).await?;
        }
    }
    figures.add(
        product,
        format!("{title}: time until the last is notified (worst of {EVENTS})"),
        Unit::Time,
        worst.as_nanos() as f64,
    );
    let each = processor * 1e9 / f64::from(EVENTS);
    figures.add(product, format!("{title}: CPU time of the member for one event"), Unit::Time, each);
    Ok(())
}

/// Measures the lower bound for notifying `count` watchers.
///
/// Both ends of each connection are in this process, so the limit of open files may reduce the
/// number of watchers. Returns the number and the time.
pub(crate) async fn measure_floor(count: u32) -> Result<(u32, Duration), Failure> {
    const OTHER_FILES: u64 = 200;
    /// Typical size of an event, in bytes.
    const EVENT: usize = 200;
    let connections = machine::raise_descriptor_limit().saturating_sub(OTHER_FILES) / 2;
    let count = count.min(u32::try_from(connections).unwrap_or(u32::MAX));
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?.to_string();
    let accepting = thread::spawn(move || accept(&listener, count));
    let mut watching = Vec::new();
    for _ in 0..count {
        watching.push(Connection::open(&address).await?);
    }
    let sockets = Arc::new(accepting.join().map_err(|_| "a thread panicked")??);
    let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {EVENT}\r\n\r\n");
    let mut worst = Duration::ZERO;
    for _ in 0..EVENTS {
        // As a server does, send the heads before the event. `notify` changes the order of the
        // connections, so all heads must be sent before the first one is read.
        sockets.iter().try_for_each(|mut socket| socket.write_all(head.as_bytes()))?;
        for connection in &mut watching {
            connection.begin(b"").await?;
        }
        let mut writers = Vec::new();
        let writing = async {
            writers.extend((0..2).map(|first| {
                let sockets = Arc::clone(&sockets);
                let mut half = (first..sockets.len()).step_by(2);
                thread::spawn(move || half.try_for_each(|at| (&sockets[at]).write_all(&[b'e'; EVENT])))
            }));
            Ok(())
        };
        worst = worst.max(notify(&mut watching, writing).await?);
        for writer in writers {
            writer.join().map_err(|_| "a thread panicked")??;
        }
    }
    Ok((count, worst))
}

fn accept(listener: &TcpListener, count: u32) -> std::io::Result<Vec<TcpStream>> {
    let mut sockets = Vec::new();
    for _ in 0..count {
        let (socket, _) = listener.accept()?;
        socket.set_nodelay(true)?;
        sockets.push(socket);
    }
    Ok(sockets)
}
