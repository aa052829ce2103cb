//! The puts of a client at a follower while the leader fails.
//!
//! A put begins every 10 ms, whether or not the earlier ones were answered. So one that hangs does not
//! hide the moment at which the cluster works again.

use super::measurement::{Measured, client};
use crate::failure::Failure;
use crate::process::Cluster;
use rustix::process::Signal;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Command;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, sleep};

const INTERVAL: Duration = Duration::from_millis(10);

/// Puts are normal again when this many in a row take less than [`NORMAL`].
const NORMAL_PUTS: usize = 10;
const NORMAL: Duration = Duration::from_millis(30);

/// Times since the beginning of the fault.
struct Put {
    began: Duration,
    /// `None` if the put failed, or was not answered within the measurement.
    ended: Option<Duration>,
}

impl Put {
    fn latency(&self) -> Option<Duration> {
        Some(self.ended?.saturating_sub(self.began))
    }
}

/// Delays each fsync of the leader.
pub(super) async fn slow_leader(cluster: &Cluster, delay: Duration) -> Result<Vec<Measured>, Failure> {
    const LENGTH: Duration = Duration::from_secs(8);
    let client = connect(cluster).await?;
    let mut strace = Command::new("strace")
        .args(["-f", "-o", "/dev/null", "-e", "trace=fsync,fdatasync", "-e"])
        .arg(format!("inject=fsync,fdatasync:delay_exit={}", delay.as_micros()))
        .args(["-p", &cluster.members()[0].pid().to_string()])
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .map_err(|error| format!("cannot run strace: {error}"))?;
    let mut lines = BufReader::new(strace.stderr.take().ok_or("strace has no output")?).lines();
    let line = lines.next_line().await?.unwrap_or_default();
    if !line.contains("attached") {
        return Err(format!("strace did not attach to the leader: {line}").into());
    }
    let puts = put_steadily(&client, LENGTH, 2 * delay).await?;
    strace.kill().await?;

    let is_normal = |put: &Put| put.latency().is_some_and(|latency| latency < NORMAL);
    let normal_again =
        puts.windows(NORMAL_PUTS).find(|run| run.iter().all(is_normal)).map(|run| run[0].began);
    let late = puts.iter().filter(|put| put.began > LENGTH * 3 / 4);
    let mut latencies: Vec<_> = late.map(|put| put.latency().unwrap_or(Duration::MAX)).collect();
    latencies.sort_unstable();
    let median = latencies.get(latencies.len() / 2).copied().filter(|median| *median != Duration::MAX);
    let fault = format!("the leader's fsync takes {delay:?}");
    Ok(vec![
        Measured::time(format!("{fault}: until puts take less than {NORMAL:?}"), normal_again),
        Measured::time(format!("{fault}: a put after 6 to 8 s"), median),
    ])
}

/// Sends a signal to the leader.
pub(super) async fn lost_leader(
    cluster: &Cluster,
    name: &str,
    signal: Signal,
) -> Result<Vec<Measured>, Failure> {
    let client = connect(cluster).await?;
    cluster.members()[0].signal(signal);
    let puts = put_steadily(&client, Duration::from_secs(4), Duration::ZERO).await?;
    // The leader may answer a put before the signal takes effect.
    let mut ends: Vec<_> = puts.iter().filter_map(|put| put.ended).chain([Duration::ZERO]).collect();
    ends.sort_unstable();
    let has_recovered = ends.len() > NORMAL_PUTS;
    let pause = ends.windows(2).map(|pair| pair[1].saturating_sub(pair[0])).max().filter(|_| has_recovered);
    Ok(vec![Measured::time(format!("{name} of the leader: time without a write"), pause)])
}

/// Returns a client of a follower, after a second of writes to the healthy cluster.
async fn connect(cluster: &Cluster) -> Result<quorate::v3::Client, Failure> {
    let client = client(&cluster.members()[1])?;
    for _ in 0..100 {
        client.put("/fault", "before").await?;
        sleep(INTERVAL).await;
    }
    Ok(client)
}

/// Begins puts for `length`, and then waits at most `patience` for their responses.
async fn put_steadily(
    client: &quorate::v3::Client,
    length: Duration,
    patience: Duration,
) -> Result<Vec<Put>, Failure> {
    let (started, mut ticks) = (Instant::now(), interval(INTERVAL));
    let mut running = JoinSet::new();
    while ticks.tick().await < started + length {
        let (put, began) = (client.put("/fault", "during"), started.elapsed());
        running.spawn(async move {
            let response = tokio::time::timeout_at(started + length + patience, put).await;
            Put { began, ended: matches!(response, Ok(Ok(_))).then(|| started.elapsed()) }
        });
    }
    let mut puts = Vec::new();
    while let Some(put) = running.join_next().await {
        puts.push(put?);
    }
    puts.sort_unstable_by_key(|put| put.began);
    Ok(puts)
}
