//! Many watchers of one prefix on one member: their memory, and the time until the last one has an event.

use super::grpc::Connection;
use super::{PUT, Results, VALUE, connect, join, key, put, range_end};
use crate::figures::Unit;
use crate::process::Member;
use crate::{Failure, machine};
use pb::watch_request::RequestUnion;
use prost::Message as _;
use quorate::internals::proto::v3::etcdserverpb as pb;
use std::time::{Duration, Instant};

const PREFIX: &str = "/watched/";
const EVENTS: usize = 10;

/// Time for the generator's tasks to start reading.
const START_READING: Duration = Duration::from_millis(100);

/// The watches of a connection share one stream, as in etcd's Go client.
pub(super) async fn measure(
    members: &[Member],
    watchers: usize,
    connections: usize,
    mut results: Results<'_>,
) -> Result<(), Failure> {
    let (member, each) = (&members[members.len() - 1..], watchers / connections);
    let mut writer = Connection::open(&members[0].client).await?;
    writer.call::<pb::PutResponse>(PUT, &put(key(PREFIX, 0), VALUE)).await?;
    // A read makes sure that the member has applied the put, so no watcher gets it.
    let read = pb::RangeRequest { key: key(PREFIX, 0), ..pb::RangeRequest::default() };
    Connection::open(&member[0].client).await?.call::<pb::RangeResponse>(super::RANGE, &read).await?;
    let before = machine::memory(member[0].pid(), "VmRSS");
    let mut watching = Vec::new();
    for _ in 0..connections {
        let mut connection = connect(member, 1).await?.remove(0);
        let stream = connection.begin_stream("/etcdserverpb.Watch/Watch");
        let create =
            pb::WatchCreateRequest { key: PREFIX.into(), range_end: range_end(PREFIX), ..Default::default() };
        let request = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        (0..each).for_each(|_| connection.send(stream, &request));
        watching.push(receive(connection, each, 0).await?.0);
    }
    let memory = machine::memory(member[0].pid(), "VmRSS").saturating_sub(before);

    let (mut total, cpu) = (Duration::ZERO, machine::cpu_time_of(member[0].pid()));
    for number in 1..=EVENTS {
        let write = async {
            tokio::time::sleep(START_READING).await;
            let started = Instant::now();
            writer.call::<pb::PutResponse>(PUT, &put(key(PREFIX, number), VALUE)).await.map(|_| started)
        };
        let readers = join(watching.drain(..).map(|connection| receive(connection, each, 1)));
        let (received, started) = tokio::try_join!(readers, write)?;
        total += received.iter().map(|(_, time)| *time - started).max().unwrap_or_default();
        watching.extend(received.into_iter().map(|(connection, _)| connection));
    }
    let cpu = machine::cpu_time_of(member[0].pid()) - cpu;
    results.title = format!("{watchers} watchers of one prefix on {connections} connections");
    results.add("time to the last delivery", Unit::Time, total.as_nanos() as f64 / EVENTS as f64);
    results.add("processor time of the member per event", Unit::Time, cpu * 1e9 / EVENTS as f64);
    results.add("memory each", Unit::Bytes, memory as f64 / watchers as f64);
    Ok(())
}

/// Receives responses that each have this number of events. Returns when the last one arrived.
async fn receive(
    mut connection: Connection,
    responses: usize,
    events: usize,
) -> Result<(Connection, Instant), Failure> {
    for _ in 0..responses {
        let response = pb::WatchResponse::decode(connection.receive().await?.1)?;
        if response.canceled || response.events.len() != events {
            return Err(format!("a watcher got {response:?}").into());
        }
    }
    Ok((connection, Instant::now()))
}
