//! Requests over HTTP, to Quorate or an etcd.

use super::error::Error;
use super::operations::{Condition, Depth, Lookup, Read, Write};
use super::types::{Event, Node};
use crate::member::Member;
use crate::store::{ErrorCode, action_named};
use crate::v2_client::{self, Client, DeleteOptions, GetOptions, Response, SetOptions};
use futures_util::future::BoxFuture;
use futures_util::stream::{BoxStream, StreamExt as _};
use std::time::Duration;

pub(super) async fn read(client: &Client, key: &str, stale: bool, depth: Depth) -> Result<Lookup, Error> {
    let recursive = depth == Depth::Descendants;
    let options = GetOptions { recursive, sorted: true, quorum: Some(!stale) };
    let response = match client.get(key, &options).await {
        Err(v2_client::Error::Api(error))
            if [ErrorCode::KeyNotFound.number(), ErrorCode::NotDir.number()].contains(&error.code) =>
        {
            return Ok(Lookup::Missing {
                index: error.index,
                reason: Error::from_http(v2_client::Error::Api(error), false),
            });
        }
        response => response.map_err(|error| Error::from_http(error, false))?,
    };
    let (index, mut node) = (response.etcd_index, response.node);
    let mut nodes = Vec::new();
    flatten(std::mem::take(&mut node.nodes), &mut nodes);
    Ok(Lookup::Found(Read { node: node.into(), nodes, index }))
}

/// Appends these nodes, each directory before its contents.
fn flatten(tree: Vec<v2_client::Node>, nodes: &mut Vec<Node>) {
    for mut node in tree {
        let children = std::mem::take(&mut node.nodes);
        nodes.push(node.into());
        flatten(children, nodes);
    }
}

pub(super) async fn write(client: &Client, write: Write) -> Result<Node, Error> {
    let mut options =
        SetOptions { ttl: write.ttl.map(seconds), refresh: write.value.is_none(), ..SetOptions::default() };
    match write.condition {
        Condition::None => {}
        Condition::Absent => options.prev_exist = Some(false),
        Condition::Present => options.prev_exist = Some(true),
        Condition::Index(index) => options.prev_index = Some(index),
        Condition::Value(value) => options.prev_value = Some(value),
    }
    let response = client.set(&write.key, write.value.unwrap_or_default(), &options).await;
    Ok(response.map_err(|error| Error::from_http(error, true))?.node.into())
}

/// The TTL of the v2 API: whole seconds, and at least one.
fn seconds(ttl: Duration) -> u64 {
    ttl.as_nanos().div_ceil(1_000_000_000).max(1) as u64
}

pub(super) async fn delete(
    client: &Client,
    key: &str,
    recursive: bool,
    condition: Condition,
) -> Result<Node, Error> {
    let mut options = DeleteOptions { recursive, dir: recursive, ..DeleteOptions::default() };
    match condition {
        Condition::None | Condition::Absent | Condition::Present => {}
        Condition::Index(index) => options.prev_index = Some(index),
        Condition::Value(value) => options.prev_value = Some(value),
    }
    let response = client.delete(key, &options).await.map_err(|error| Error::from_http(error, true))?;
    Ok(response.prev_node.unwrap_or(response.node).into())
}

/// Deletes an empty directory, or a value. Returns the deleted node.
pub(super) async fn delete_dir(client: &Client, key: &str) -> Result<Node, Error> {
    let options = DeleteOptions { dir: true, ..DeleteOptions::default() };
    let response = client.delete(key, &options).await.map_err(|error| Error::from_http(error, true))?;
    Ok(response.prev_node.unwrap_or(response.node).into())
}

/// Starts a watch after this index. It ends after an error.
pub(super) fn watch(
    client: &Client,
    key: &str,
    recursive: bool,
    after: u64,
) -> BoxStream<'static, Result<Event, Error>> {
    let events = client.events_from(key, recursive, after.saturating_add(1));
    let events = events.map(|event| match event {
        Ok(response) => convert_event(response),
        Err(error) => Err(Error::from_http(error, false)),
    });
    events.boxed()
}

pub(super) fn members(client: &Client) -> BoxFuture<'_, Result<Vec<Member>, Error>> {
    Box::pin(async move {
        let members = client.members().await.map_err(|error| Error::from_http(error, false))?;
        members.into_iter().map(member).collect()
    })
}

pub(super) fn leader(client: &Client) -> BoxFuture<'_, Result<Member, Error>> {
    Box::pin(async move { member(client.leader().await.map_err(|error| Error::from_http(error, false))?) })
}

pub(super) fn add_member<'a>(
    client: &'a Client,
    peer_urls: &'a [String],
) -> BoxFuture<'a, Result<Member, Error>> {
    Box::pin(async move {
        member(client.member_add(peer_urls).await.map_err(|error| Error::from_http(error, true))?)
    })
}

pub(super) fn promote_member(client: &Client, id: u64) -> BoxFuture<'_, Result<(), Error>> {
    Box::pin(async move {
        client.member_promote(&format!("{id:x}")).await.map_err(|error| Error::from_http(error, true))
    })
}

pub(super) fn new_discovery_url(client: &Client, size: u32) -> BoxFuture<'_, Result<String, Error>> {
    Box::pin(async move {
        client.new_discovery_url(size).await.map_err(|error| match error {
            v2_client::Error::Refused { status: 404, .. } => {
                Error::Invalid("this server has no discovery service".into())
            }
            error => Error::from_http(error, false),
        })
    })
}

pub(super) fn remove_member(client: &Client, id: u64) -> BoxFuture<'_, Result<(), Error>> {
    Box::pin(async move {
        client.member_remove(&format!("{id:x}")).await.map_err(|error| Error::from_http(error, true))
    })
}

pub(super) fn update_member<'a>(
    client: &'a Client,
    id: u64,
    peer_urls: &'a [String],
) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move {
        client
            .member_update(&format!("{id:x}"), peer_urls)
            .await
            .map_err(|error| Error::from_http(error, true))
    })
}

pub(super) fn finish_upgrade(client: &Client) -> BoxFuture<'_, Result<bool, Error>> {
    Box::pin(async move {
        match client.finish_upgrade().await {
            Ok(versions) => Ok(versions.enabled >= versions.newest),
            Err(v2_client::Error::Refused { status: 404, .. }) => {
                Err(Error::Invalid("this server has no upgrades to finish".into()))
            }
            Err(error) => Err(Error::from_http(error, true)),
        }
    })
}

fn member(member: v2_client::Member) -> Result<Member, Error> {
    let v2_client::Member { id, name, peer_urls, client_urls, is_learner } = member;
    let id =
        u64::from_str_radix(&id, 16).map_err(|_| Error::Unavailable(format!("invalid member ID {id:?}")))?;
    Ok(Member { id, name, peer_urls, client_urls, learner: is_learner })
}

pub(super) fn convert_event(response: Response) -> Result<Event, Error> {
    let action = action_named(&response.action)
        .ok_or_else(|| Error::Unavailable(format!("unknown event {:?}", response.action)))?;
    Ok(Event { action, node: response.node.into(), prev_node: response.prev_node.map(Node::from) })
}

impl From<v2_client::Node> for Node {
    fn from(node: v2_client::Node) -> Self {
        Self {
            // The server omits the key of the root.
            key: if node.key.is_empty() { "/".to_owned() } else { node.key },
            value: node.value.unwrap_or_default(),
            dir: node.dir,
            ttl: node.ttl.map(|seconds| Duration::from_secs(seconds.try_into().unwrap_or(0))),
            created_index: node.created_index,
            modified_index: node.modified_index,
        }
    }
}
