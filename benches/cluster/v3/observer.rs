//! One client that watches all keys while others write them.

use super::calls::{RANGE, key, watch_prefix};
use super::grpc::Connection;
use crate::failure::Failure;
use crate::process::Member;
use prost::Message as _;
use quorate::internals::proto::v3::etcdserverpb as pb;
use std::convert::Infallible;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;

const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(30);

/// A watch on the last member. Each revision must be one put below its prefix.
pub(super) struct Observer {
    prefix: &'static str,
    reader: Connection,
    /// The revision of the last event.
    seen: watch::Receiver<i64>,
    task: JoinSet<Result<Infallible, Failure>>,
}

impl Observer {
    pub(super) async fn start(members: &[Member], prefix: &'static str) -> Result<Self, Failure> {
        let address = &members[members.len() - 1].client;
        let mut reader = Connection::open(address).await?;
        let revision = present_revision(&mut reader, prefix).await?;
        let mut watching = Connection::open(address).await?;
        watch_prefix(&mut watching, prefix).await?;
        let (report, seen) = watch::channel(revision);
        let mut task = JoinSet::new();
        task.spawn(receive_all(watching, report));
        Ok(Self { prefix, reader, seen, task })
    }

    /// Waits until the watch has all events. Fails if it has ended, or if it lacks one.
    pub(super) async fn catch_up(&mut self) -> Result<(), Failure> {
        let revision = present_revision(&mut self.reader, self.prefix).await?;
        let caught_up = self.seen.wait_for(|seen| *seen >= revision);
        if tokio::time::timeout(CATCH_UP_TIMEOUT, caught_up).await?.is_ok() {
            return Ok(());
        }
        let Err(error) = self.task.join_next().await.ok_or("the watch has ended")??;
        Err(error)
    }
}

async fn present_revision(connection: &mut Connection, prefix: &str) -> Result<i64, Failure> {
    let read = pb::RangeRequest { key: key(prefix, 0), ..pb::RangeRequest::default() };
    let response: pb::RangeResponse = connection.call(RANGE, &read).await?;
    Ok(response.header.ok_or("a response has no header")?.revision)
}

async fn receive_all(mut connection: Connection, seen: watch::Sender<i64>) -> Result<Infallible, Failure> {
    loop {
        let response = pb::WatchResponse::decode(connection.receive().await?.1)?;
        if response.canceled {
            return Err(format!("the watch got {response:?}").into());
        }
        for event in response.events {
            let (expected, revision) = (*seen.borrow() + 1, event.kv.map_or(0, |kv| kv.mod_revision));
            if revision != expected {
                return Err(format!("the watch got revision {revision} instead of {expected}").into());
            }
            seen.send_replace(revision);
        }
    }
}
