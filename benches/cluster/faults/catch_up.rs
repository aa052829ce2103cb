//! How long a member that was down needs to catch up while clients write.

use super::measurement::{Measured, client};
use crate::failure::Failure;
use crate::figures::Unit;
use crate::process::Cluster;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use quorate::v3::Client;
use std::time::Duration;
use tokio::time::{Instant, interval, sleep, timeout};
use tokio_stream::wrappers::IntervalStream;

static VALUE: [u8; 64 << 10] = [b'v'; 64 << 10];
const KEYS_PER_MIB: usize = (1 << 20) / VALUE.len();
const MIB_PER_SECOND: usize = 8;

/// Maximum number of unanswered puts.
const WRITERS: usize = 64;

/// A member that has not caught up after this time counts as one that never does.
const LIMIT: Duration = Duration::from_secs(60);

pub(super) async fn measure(cluster: &mut Cluster, mib: usize) -> Result<Vec<Measured>, Failure> {
    let (writer, returning) = (client(&cluster.members()[1])?, client(&cluster.members()[2])?);
    let keys = mib * KEYS_PER_MIB;
    let put =
        |number: usize| writer.put(format!("/large/{:08}", number % keys), VALUE.as_slice()).into_future();
    cluster.member_mut(2).kill();
    stream::iter(0..keys).map(put).buffer_unordered(WRITERS).try_for_each(async |_| Ok(())).await?;

    let mut written = 0;
    let ticks =
        IntervalStream::new(interval(Duration::from_secs(1) / (MIB_PER_SECOND * KEYS_PER_MIB) as u32));
    let puts = ticks.enumerate().map(|(number, _)| put(number)).buffer_unordered(WRITERS);
    let writing = puts.for_each(|result| {
        written += usize::from(result.is_ok());
        std::future::ready(())
    });
    let started = Instant::now();
    cluster.member_mut(2).start()?;
    let time = tokio::select! {
        () = writing => None,
        caught_up = timeout(LIMIT, catch_up(&writer, &returning)) => caught_up.ok().map(|at| at - started),
    };
    let bytes_per_second = (written * VALUE.len()) as f64 / started.elapsed().as_secs_f64();
    let fault = format!("{mib} MiB of keys, {MIB_PER_SECOND} MiB/s of writes");
    Ok(vec![
        Measured::time(format!("{fault}: a member that was down catches up"), time),
        Measured {
            title: format!("{fault}: acknowledged meanwhile, per second"),
            unit: Unit::Bytes,
            value: Some(bytes_per_second),
        },
    ])
}

/// Returns when a member is less than a second behind another one.
async fn catch_up(current: &Client, returning: &Client) -> Instant {
    const BEHIND: Duration = Duration::from_millis(500);
    let revision = async |client: &Client| {
        let read = timeout(BEHIND, client.range("/none").allow_stale()).await;
        Some(read.ok()?.ok()?.revision)
    };
    loop {
        let goal = revision(current).await;
        sleep(BEHIND).await;
        if goal.is_some() && revision(returning).await >= goal {
            return Instant::now();
        }
    }
}
