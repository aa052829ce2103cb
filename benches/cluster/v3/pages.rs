//! Lists many keys in pages at one revision, as Kubernetes does, while another client overwrites them.

use super::calls::{PUT, RANGE, VALUE, fill, key, put, range_end};
use super::grpc::Connection;
use super::results::Results;
use crate::failure::Failure;
use crate::figures::Unit;
use crate::process::{Member, cpu_time};
use quorate::internals::proto::v3::etcdserverpb as pb;
use std::time::{Duration, Instant};

const PAGE: i64 = 500;
const LISTINGS: u32 = 5;

/// The writer sends 200 puts per second if the cluster keeps up.
const WRITE_INTERVAL: Duration = Duration::from_millis(5);

/// Measures `keys` keys and a tenth of them, which shows how the time grows.
pub(super) async fn measure(
    members: &[Member],
    keys: usize,
    mut results: Results<'_>,
) -> Result<(), Failure> {
    let sets = [("/few/", keys / 10), ("/many/", keys)];
    for (prefix, count) in sets {
        fill(members, prefix, count).await?;
    }
    let mut times = Vec::new();
    for (prefix, count) in sets {
        let mut connection = Connection::open(&members[0].client).await?;
        let (started, cpu) = (Instant::now(), cpu_time(members));
        let listings = async {
            for _ in 0..LISTINGS {
                list(&mut connection, prefix, count).await?;
            }
            Ok(())
        };
        tokio::select! {
            done = listings => done,
            failed = overwrite(members, prefix, count) => failed,
        }?;
        let time = (started.elapsed() / LISTINGS).as_nanos() as f64;
        results.title = format!("{count} keys in pages of {PAGE}, beside a writer");
        results.add("time", Unit::Time, time);
        results.add("CPU time", Unit::Time, (cpu_time(members) - cpu) * 1e9 / f64::from(LISTINGS));
        times.push(time);
    }
    results.add("time / that of a tenth of the keys", Unit::Ratio, times[1] / times[0]);
    Ok(())
}

async fn list(connection: &mut Connection, prefix: &'static str, expected: usize) -> Result<(), Failure> {
    let (key, range_end) = (prefix.into(), range_end(prefix));
    let mut request = pb::RangeRequest { key, range_end, limit: PAGE, ..pb::RangeRequest::default() };
    let mut listed = 0;
    loop {
        let page: pb::RangeResponse = connection.call(RANGE, &request).await?;
        if listed + page.count.unsigned_abs() as usize != expected {
            return Err(format!("the count is {} after {listed} of {expected} keys", page.count).into());
        }
        listed += page.kvs.len();
        let Some(last) = page.kvs.last().filter(|_| listed < expected) else { return Ok(()) };
        request.key = [&last.key[..], b"\0"].concat().into();
        if request.revision == 0 {
            request.revision = page.header.map_or(0, |header| header.revision);
        }
    }
}

/// Returns only if a write fails.
async fn overwrite(members: &[Member], prefix: &str, count: usize) -> Result<(), Failure> {
    let mut connection = Connection::open(&members[members.len() - 1].client).await?;
    let mut interval = tokio::time::interval(WRITE_INTERVAL);
    loop {
        interval.tick().await;
        let request = put(key(prefix, rand::random_range(0..count)), VALUE);
        connection.call::<pb::PutResponse>(PUT, &request).await?;
    }
}
