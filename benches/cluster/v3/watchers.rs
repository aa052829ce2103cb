//! Many watchers of one prefix on one member: their memory, and the time until the last one has an event.

use super::calls::{PUT, RANGE, VALUE, connect, join, key, put, range_end};
use super::grpc::Connection;
use super::results::Results;
use crate::failure::Failure;
use crate::figures::Unit;
use crate::histogram::Histogram;
use crate::machine;
use crate::process::Member;
use pb::watch_request::RequestUnion;
use prost::Message as _;
use quorate::internals::proto::v3::etcdserverpb as pb;
use std::time::{Duration, Instant};

const PREFIX: &str = "/watched/";
const EVENTS: usize = 10;

/// Time for the generator's tasks to start reading.
const START_READING: Duration = Duration::from_millis(100);

/// Watchers on the last member. The watches of a connection share one stream, as in etcd's Go client.
pub(crate) struct Watchers {
    writer: Connection,
    watching: Vec<Connection>,
    /// Watches of each connection.
    each: usize,
    events: usize,
    /// By how much they have increased the memory of their member, in bytes.
    pub(crate) memory: u64,
}

impl Watchers {
    pub(crate) async fn prepare(
        members: &[Member],
        watchers: usize,
        connections: usize,
    ) -> Result<Self, Failure> {
        let (member, each) = (&members[members.len() - 1..], watchers / connections);
        let mut writer = Connection::open(&members[0].client).await?;
        writer.call::<pb::PutResponse>(PUT, &put(key(PREFIX, 0), VALUE)).await?;
        // A read makes sure that the member has applied the put, so no watcher gets it.
        let read = pb::RangeRequest { key: key(PREFIX, 0), ..pb::RangeRequest::default() };
        Connection::open(&member[0].client).await?.call::<pb::RangeResponse>(RANGE, &read).await?;
        let before = machine::memory(member[0].pid(), "VmRSS");
        let create =
            pb::WatchCreateRequest { key: PREFIX.into(), range_end: range_end(PREFIX), ..Default::default() };
        let request = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        let mut watching = Vec::new();
        for _ in 0..connections {
            let mut connection = connect(member, 1).await?.remove(0);
            let stream = connection.begin_stream("/etcdserverpb.Watch/Watch");
            (0..each).for_each(|_| connection.send(stream, &request));
            watching.push(receive(connection, each, 0).await?.0);
        }
        let memory = machine::memory(member[0].pid(), "VmRSS").saturating_sub(before);
        Ok(Self { writer, watching, each, events: 0, memory })
    }

    /// Writes one key. Returns the time until the connection of each watcher has all its events,
    /// and the longest of these times.
    pub(crate) async fn notify(&mut self) -> Result<(Histogram, Duration), Failure> {
        self.events += 1;
        let request = put(key(PREFIX, self.events), VALUE);
        let write = async {
            tokio::time::sleep(START_READING).await;
            let started = Instant::now();
            self.writer.call::<pb::PutResponse>(PUT, &request).await.map(|_| started)
        };
        let each = self.each;
        let readers = join(self.watching.drain(..).map(|connection| receive(connection, each, 1)));
        let (received, started) = tokio::try_join!(readers, write)?;
        let (mut latencies, mut last) = (Histogram::default(), Duration::ZERO);
        for (connection, time) in received {
            (0..each).for_each(|_| latencies.record((time - started).as_nanos() as u64));
            last = last.max(time - started);
            self.watching.push(connection);
        }
        Ok((latencies, last))
    }
}

pub(crate) fn title(watchers: usize, connections: usize) -> String {
    format!("{watchers} watchers of one prefix on {connections} connections")
}

pub(super) async fn measure(
    members: &[Member],
    count: usize,
    connections: usize,
    mut results: Results<'_>,
) -> Result<(), Failure> {
    let mut watchers = Watchers::prepare(members, count, connections).await?;
    let pid = members[members.len() - 1].pid();
    let (mut total, cpu) = (Duration::ZERO, machine::cpu_time_of(pid));
    for _ in 0..EVENTS {
        total += watchers.notify().await?.1;
    }
    let cpu = machine::cpu_time_of(pid) - cpu;
    results.title = title(count, connections);
    results.add("time to the last delivery", Unit::Time, total.as_nanos() as f64 / EVENTS as f64);
    results.add("CPU time of the member per event", Unit::Time, cpu * 1e9 / EVENTS as f64);
    results.add("memory each", Unit::Bytes, watchers.memory as f64 / count as f64);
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
