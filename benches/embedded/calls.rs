//! The crate's calls other than single reads and writes. `etcd.go` has the counterparts of those without `v2-`.

use crate::failure::Failure;
use quorate::Client;
use quorate::v3::{Compare, Keys};
use std::path::Path;
use std::time::Duration;

/// The directory of the keys that the cluster is filled with.
pub(crate) const PREFIX: &str = "/bench/";

pub(crate) const NAMES: [&str; 23] = [
    "txn",
    "put-delete",
    "range",
    "pages",
    "count",
    "watch",
    "follow",
    "wait-for",
    "lease",
    "register",
    "lock",
    "campaign",
    "members",
    "backup",
    "put-compact",
    "v2-create-delete",
    "v2-update",
    "v2-list",
    "v2-watch",
    "v2-follow",
    "v2-wait-for",
    "v2-keep-alive",
    "v2-campaign",
];

const TTL: Duration = Duration::from_secs(60);
const PAGE_KEYS: usize = 500;

/// Does one unit of work, and returns whether its result is right. `own` is a name that no other task uses.
pub(crate) async fn call(
    client: &Client,
    work: &str,
    own: &str,
    keys: usize,
    dir: &Path,
) -> Result<bool, Failure> {
    let (v3, all) = (client.v3(), Keys::prefix(PREFIX));
    Ok(match work {
        "txn" => v3.txn().when(Compare::absent("/missing")).then(v3.put(own, "x")).await?.succeeded,
        "put-delete" => v3.put(own, "x").await?.revision > 0 && v3.delete(own).await?.deleted == 1,
        "range" => v3.range(all).await?.kvs.len() == keys,
        "pages" => {
            let (mut pages, mut found) = (v3.range(all).pages(PAGE_KEYS), 0);
            while let Some(page) = pages.next().await? {
                found += page.kvs.len();
            }
            found == keys
        }
        "count" => v3.range(all).count_only().await?.count == keys as u64,
        "watch" => {
            let mut watch = v3.watch(own).await?;
            v3.put(own, "x").await?;
            watch.next().await.transpose()?.is_some()
        }
        "follow" => v3.follow(all).await?.current().len() == keys,
        "wait-for" => {
            let view = v3.follow(own).await?;
            view.wait_for(v3.put(own, "x").await?.revision).await?.len() == 1
        }
        "lease" => {
            let lease = v3.grant(TTL).await?.id;
            let is_alive = v3.renew(lease).await? == TTL && !v3.time_to_live(lease).await?.is_zero();
            v3.revoke(lease).await.map(|()| is_alive)?
        }
        "register" => v3.register(own, "x", TTL).await?.stop().await.map(|()| true)?,
        "lock" => v3.lock(own, TTL).await?.release().await.map(|()| true)?,
        "campaign" => {
            let lock = v3.campaign(own, "x", TTL).await?;
            let leader = v3.leader(own).await?;
            lock.release().await.map(|()| leader.is_some())?
        }
        "members" => client.members().await?.len() == 3,
        "backup" => {
            let file = tempfile::tempdir_in(dir)?;
            client.backup(file.path().join("backup")).await.map(|()| true)?
        }
        "put-compact" => v3.compact(v3.put(own, "x").await?.revision).await.map(|()| true)?,
        "v2-create-delete" => {
            client.create(own, "x").await?;
            client.delete(own).await.map(|_| true)?
        }
        "v2-update" => client.update(format!("{PREFIX}k0"), "x").await?.modified_index > 0,
        "v2-list" => client.list(PREFIX).await?.nodes.len() == keys,
        "v2-watch" => {
            let mut watch = client.watch(own).await?;
            client.set(own, "x").await?;
            watch.next().await.transpose()?.is_some()
        }
        "v2-follow" => client.follow(PREFIX).await?.current().len() == keys,
        "v2-wait-for" => {
            let view = client.follow(own).await?;
            view.wait_for(client.set(own, "x").await?.modified_index).await?.len() == 1
        }
        "v2-keep-alive" => client.keep_alive(own, "x", TTL).await?.stop().await.map(|()| true)?,
        "v2-campaign" => client.campaign(own, "x", TTL).await?.resign().await.map(|()| true)?,
        _ => return Err(format!("unknown work: {work}").into()),
    })
}
