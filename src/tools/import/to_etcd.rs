//! Copies all keys of a running cluster to an empty etcd.

use crate::proto::state::record::Body;
use crate::proto::state::{Head, Node};
use crate::transfer::backup::{BackupError, BackupReader, Source};
use crate::transfer::report::{list, name, warn};
use crate::v2_client::{Client, Error, GetOptions, SetOptions};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use std::collections::BTreeMap;
use std::path::Path;

/// Number of concurrent requests. The etcd writes them to its disk together.
const REQUESTS: usize = 64;

/// Error code of the v2 API: the key does not exist.
const KEY_NOT_FOUND: u16 = 100;

/// Error code of the v2 API: the key already exists.
const NODE_EXISTS: u16 = 105;

/// Why the keys were not copied.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ExportError {
    #[error(transparent)]
    Backup(#[from] BackupError),
    #[error("the etcd: {0}")]
    Etcd(#[from] Error),
    #[error("the etcd already contains keys; delete them, or use another one")]
    NotEmpty,
    #[error("the etcd already contains the hidden key {0}; delete it, or use another etcd")]
    HasHiddenKey(String),
    #[error("the key {0:?} is not UTF-8, and cannot be copied")]
    NotUtf8(String),
}

/// Copies all keys of a cluster to an empty etcd. Returns a summary.
pub(crate) async fn copy_to_etcd(cluster: &Client, etcd: &Client) -> Result<String, ExportError> {
    if !etcd.get("/", &GetOptions::default()).await?.node.nodes.is_empty() {
        return Err(ExportError::NotEmpty);
    }
    // The end of the backup shows whether it is complete. So it is read before the first write.
    let mut backup = Vec::new();
    let members = Source::of(cluster, crate::transfer::report::warn);
    let source = members.download(|chunk| {
        backup.extend_from_slice(chunk);
        Ok(())
    });
    let source = source.await?;
    let mut head = Head::default();
    let (mut nodes, mut flat, mut leases) = (Vec::new(), Vec::new(), BTreeMap::new());
    for record in BackupReader::new(Path::new(&source), Box::new(std::io::Cursor::new(backup)))? {
        match record?.body {
            Some(Body::Head(found)) => head = found,
            Some(Body::Page(page)) => nodes.extend(page.nodes),
            Some(Body::Flat(page)) => flat.extend(page.nodes.into_iter().map(|node| node.key)),
            Some(Body::Leases(page)) => {
                leases.extend(page.leases.iter().map(|lease| (lease.id, lease.deadline_ms)));
            }
            _ => {}
        }
    }
    if let Some(node) = nodes.iter().find(|node| std::str::from_utf8(&node.key).is_err()) {
        return Err(ExportError::NotUtf8(String::from_utf8_lossy(&node.key).into_owned()));
    }
    // The listing of the root does not show these.
    for node in nodes.iter().filter(|node| node.key.starts_with(b"/_") && !node.key[1..].contains(&b'/')) {
        match etcd.get(&String::from_utf8_lossy(&node.key), &GetOptions::default()).await {
            Ok(_) => return Err(ExportError::HasHiddenKey(name(&node.key))),
            Err(error) if error.api_code() == Some(KEY_NOT_FOUND) => {}
            Err(error) => return Err(error.into()),
        }
    }
    for node in nodes.iter_mut().filter(|node| node.lease != 0) {
        node.deadline_plus_one = leases.get(&node.lease).map_or(0, |deadline| deadline.saturating_add(1));
    }
    let binary = nodes.iter().filter(|node| std::str::from_utf8(&node.value).is_err()).map(|node| &node.key);
    let warnings = [
        list("keys that only the v3 API sees, which are not copied", flat),
        list(
            "leases that are not copied; their keys get a TTL instead",
            leases.keys().map(|id| format!("{id:x}")),
        ),
        list("keys whose values are not UTF-8, which etcd's v2 API cannot return", binary),
        head.auth
            .as_ref()
            .and_then(|auth| list("users that are not copied", auth.users.iter().map(|user| &user.name))),
        head.v3.filter(|v3| v3.used).map(|_| {
            "v3 clients of the etcd will see no keys; `quorate ctl snapshot save` moves them".to_owned()
        }),
    ];
    for warning in warnings.iter().flatten() {
        warn(warning);
    }
    // Files first: the etcd creates their directories. Then empty directories and the TTLs of others.
    let count = nodes.len();
    for directories in [false, true] {
        let nodes = nodes.iter().filter(|node| node.directory == directories);
        stream::iter(nodes.map(|node| write(etcd, node, head.time_ms)))
            .buffer_unordered(REQUESTS)
            .try_for_each(|()| std::future::ready(Ok(())))
            .await?;
    }
    Ok(format!(
        "Copied {count} keys and directories with their TTLs.\n\
         Not copied: indexes and past events. So restart clients that compare indexes or wait for changes; new in-order \
         keys (POST) can sort before the copied ones. Later changes of the cluster, and its users and roles, are not \
         copied either."
    ))
}

/// Writes one node. `now_ms` is the cluster time of the backup.
async fn write(etcd: &Client, node: &Node, now_ms: u64) -> Result<(), ExportError> {
    let key = String::from_utf8_lossy(&node.key);
    let remaining_ms = node.deadline_plus_one.checked_sub(1).map(|deadline| deadline.saturating_sub(now_ms));
    let ttl = remaining_ms.map(|ms| ms.div_ceil(1000).max(1));
    let options = SetOptions { ttl, dir: node.directory, ..SetOptions::default() };
    if !node.directory {
        etcd.set(&key, &node.value, &options).await?;
        return Ok(());
    }
    let created = etcd.set(&key, "", &SetOptions { prev_exist: Some(false), ..options.clone() }).await;
    match created {
        Err(Error::Api(error)) if error.code == NODE_EXISTS => {}
        created => return created.map(drop).map_err(ExportError::from),
    }
    if ttl.is_some() {
        etcd.set(&key, "", &SetOptions { prev_exist: Some(true), ..options }).await?;
    }
    Ok(())
}
