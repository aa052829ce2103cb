//! Keeps many leases alive for longer than their TTL. Each is renewed after a third of it, as by etcd's Go client.

use super::calls::{connect, join};
use super::grpc::Connection;
use super::results::Results;
use super::work::CONNECTIONS_MAX;
use crate::failure::Failure;
use crate::figures::Unit;
use crate::process::{Member, cpu_time};
use quorate::internals::proto::v3::etcdserverpb as pb;
use std::ops::Range;
use std::time::{Duration, Instant};

pub(super) async fn measure(
    members: &[Member],
    leases: usize,
    ttl_seconds: u32,
    mut results: Results<'_>,
) -> Result<(), Failure> {
    let each = i64::try_from(leases / CONNECTIONS_MAX)?;
    let ids = |number: i64| number * each + 1..(number + 1) * each + 1;
    let connections = connect(members, CONNECTIONS_MAX).await?.into_iter().zip(0..);
    let granted = join(connections.map(|(connection, at)| grant(connection, ids(at), ttl_seconds))).await?;

    let ttl = Duration::from_secs(ttl_seconds.into());
    let (started, cpu) = (Instant::now(), cpu_time(members));
    let pause = ttl / 3 / u32::try_from(each)?;
    // The connections begin one after another, so the renewals arrive evenly.
    let renewals = granted.into_iter().zip(0..).map(|((connection, ids), at)| {
        let start = started + pause * at / CONNECTIONS_MAX as u32;
        keep_alive(connection, ids, start..started + ttl + ttl / 10, pause)
    });
    join(renewals).await?;
    let cores = (cpu_time(members) - cpu) / started.elapsed().as_secs_f64();

    let mut connection = Connection::open(&members[0].client).await?;
    let alive: pb::LeaseLeasesResponse =
        connection.call("/etcdserverpb.Lease/LeaseLeases", &pb::LeaseLeasesRequest {}).await?;
    results.title = format!("{leases} leases of {ttl_seconds} s that are kept alive");
    results.add("CPU time", Unit::Cores, cores);
    results.add("expired", Unit::Count, leases.saturating_sub(alive.leases.len()) as f64);
    Ok(())
}

async fn grant(
    mut connection: Connection,
    ids: Range<i64>,
    ttl: u32,
) -> Result<(Connection, Range<i64>), Failure> {
    const AT_ONCE: usize = 10;
    for ids in ids.clone().collect::<Vec<_>>().chunks(AT_ONCE) {
        for &id in ids {
            connection
                .begin_call("/etcdserverpb.Lease/LeaseGrant", &pb::LeaseGrantRequest { id, ttl: ttl.into() });
        }
        for _ in ids {
            connection.receive().await?;
        }
    }
    Ok((connection, ids))
}

/// Renews the leases in turn, one after each `pause`.
async fn keep_alive(
    mut connection: Connection,
    ids: Range<i64>,
    time: Range<Instant>,
    pause: Duration,
) -> Result<(), Failure> {
    let stream = connection.begin_stream("/etcdserverpb.Lease/LeaseKeepAlive");
    let mut interval = tokio::time::interval_at(time.start.into(), pause);
    for id in ids.cycle().take_while(|_| Instant::now() < time.end) {
        interval.tick().await;
        connection.send(stream, &pb::LeaseKeepAliveRequest { id });
        connection.receive().await?;
    }
    Ok(())
}
