//! The requests and connections that all kinds of work use.

use super::grpc::Connection;
use crate::failure::Failure;
use crate::process::Member;
use bytes::Bytes;
use pb::watch_request::RequestUnion;
use prost::Message as _;
use quorate::internals::proto::v3::etcdserverpb as pb;
use std::time::Duration;
use tokio::task::JoinSet;

pub(super) const PUT: &str = "/etcdserverpb.KV/Put";
pub(super) const RANGE: &str = "/etcdserverpb.KV/Range";
pub(super) const TXN: &str = "/etcdserverpb.KV/Txn";

pub(super) const VALUE: Bytes = Bytes::from_static(&[b'v'; 256]);

pub(super) fn key(prefix: &str, number: usize) -> Bytes {
    format!("{prefix}{number:08}").into()
}

pub(super) fn put(key: Bytes, value: Bytes) -> pb::PutRequest {
    pb::PutRequest { key, value, ..pb::PutRequest::default() }
}

pub(super) fn put_op(key: Bytes, value: Bytes) -> pb::RequestOp {
    pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put(key, value))) }
}

/// The end of the range of a prefix that ends with a slash.
pub(super) fn range_end(prefix: &str) -> Bytes {
    format!("{}0", prefix.trim_end_matches('/')).into()
}

/// Writes `count` keys below a prefix.
pub(super) async fn fill(members: &[Member], prefix: &'static str, count: usize) -> Result<(), Failure> {
    const PUTS_PER_TXN: usize = 100;
    const WRITERS: usize = 8;
    let write = |(writer, mut connection): (usize, Connection)| async move {
        for first in (0..count).step_by(PUTS_PER_TXN).skip(writer).step_by(WRITERS) {
            let numbers = first..count.min(first + PUTS_PER_TXN);
            let success = numbers.map(|number| put_op(key(prefix, number), VALUE)).collect();
            let txn = pb::TxnRequest { success, ..pb::TxnRequest::default() };
            connection.call::<pb::TxnResponse>(TXN, &txn).await?;
        }
        Ok(())
    };
    join(connect(&members[..1], WRITERS).await?.into_iter().enumerate().map(write)).await.map(drop)
}

/// Creates a watch of a prefix. No call may be running on this connection.
pub(super) async fn watch_prefix(connection: &mut Connection, prefix: &'static str) -> Result<(), Failure> {
    let create =
        pb::WatchCreateRequest { key: prefix.into(), range_end: range_end(prefix), ..Default::default() };
    let stream = connection.begin_stream("/etcdserverpb.Watch/Watch");
    connection.send(stream, &pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) });
    let response = pb::WatchResponse::decode(connection.receive().await?.1)?;
    if !response.created || response.canceled {
        return Err(format!("the watch got {response:?}").into());
    }
    Ok(())
}

/// Opens connections to all members in turn, beginning with the leader.
pub(super) async fn connect(members: &[Member], count: usize) -> Result<Vec<Connection>, Failure> {
    let mut connections = Vec::new();
    for member in members.iter().cycle().take(count) {
        let mut connection = Connection::open(&member.client).await?;
        connection.flush().await?;
        connections.push(connection);
    }
    Ok(connections)
}

/// Runs tasks at the same time, and returns their results in any order.
pub(super) async fn join<T: Send + 'static>(
    tasks: impl IntoIterator<Item = impl Future<Output = Result<T, Failure>> + Send + 'static>,
) -> Result<Vec<T>, Failure> {
    /// Longer than any work takes.
    const TIMEOUT: Duration = Duration::from_secs(300);
    let all = tasks.into_iter().collect::<JoinSet<_>>().join_all();
    tokio::time::timeout(TIMEOUT, all).await?.into_iter().collect()
}
