//! Reads when the keys of instances came and went.
//!
//! The list of changes has the time of each revision, and tells an expiry from a delete. But it names only
//! the first key, and a dead machine often loses several in one revision. So a watch supplies the keys.

use super::down::PARALLEL_READS;
use super::report::{Event, History, Transition};
use crate::embed::Error;
use crate::embed::v3::Client;
use crate::tools::changes::{Next, Page};
use crate::tools::lookup::{DOWN, Entry, Instance, Prefix};
use crate::tools::remote::Remote;
use crate::tools::tool::Failure;
use crate::transfer::changes::Change;
use crate::v2_client::form;
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use reqwest::Method;
use std::collections::BTreeMap;
use std::future::ready;
use std::time::Duration;
use tokio::time::timeout;

/// How long a member may take for a page or an event. A linearizable read fails earlier.
const PATIENCE: Duration = Duration::from_secs(10);

/// Returns the events of the last `time` up to a revision, and the present time on the clock that has dated them.
pub(super) async fn read(
    mut remote: Remote,
    client: &Client,
    prefix: &Prefix,
    time: Duration,
    revision: i64,
) -> Result<(History, u64), Failure> {
    let now_ms = page(&mut remote, Page::EMPTY).await?.now_ms();
    let period = now_ms.saturating_sub(time.as_millis().try_into().unwrap_or(u64::MAX))..now_ms;
    let changes = changes(&mut remote, &form([("prefix", prefix.as_str())]), period.start, revision).await?;
    // This comes second, because the history gets shorter at its old end.
    let oldest = page(&mut remote, "after=0").await?;
    let mut begins_ms = period.start;
    if oldest.earliest_revision > 1 {
        begins_ms =
            begins_ms.max(oldest.items.iter().find_map(|change| change.time_ms).unwrap_or(period.end));
    }

    let mut changes = &changes[..];
    let mut events = loop {
        match events(client, prefix, changes).await {
            // A busy cluster has meanwhile dropped the oldest changes.
            Err(Error::EventsLost(_)) => {
                changes = &changes[changes.len().div_ceil(8)..];
                begins_ms =
                    begins_ms.max(changes.first().and_then(|first| first.time_ms).unwrap_or(period.end));
            }
            events => break events?,
        }
    };
    let ends = ends_of_reasons(&mut remote, prefix, &events, revision).await?;
    let reasons = last_reasons(client, &ends).await;
    events.extend(abandoned(&events, &ends));
    Ok((History { begins_ms, events, reasons }, now_ms))
}

/// For each instance whose key was last deleted, the changes that have since removed a reason for that, oldest first.
async fn ends_of_reasons(
    remote: &mut Remote,
    prefix: &Prefix,
    events: &[Event],
    last: i64,
) -> Result<BTreeMap<Instance, Vec<Change>>, Failure> {
    let losses = events.iter().filter(|event| event.transition != Transition::Registered);
    let mut removals: BTreeMap<_, _> = losses.map(|event| (&event.instance, event)).collect();
    removals.retain(|_, event| event.transition == Transition::Removed);
    let mut found = BTreeMap::<_, Vec<_>>::new();
    let Some(first_ms) = removals.values().map(|event| event.time_ms).min() else { return Ok(found) };

    // v2 hides the reasons from a list of the prefix.
    let inside = form([("prefix", prefix.as_str()), ("directory", DOWN)]);
    let outside = prefix.outside_reasons().map(|reasons| form([("prefix", reasons.as_str())]));
    for filter in std::iter::once(inside).chain(outside) {
        for change in changes(remote, &filter, first_ms, last).await? {
            if let Some(Entry::Down(instance)) = prefix.entry(change.first_key.as_bytes())
                && let Some(time_ms) = change.time_ms.filter(|_| change.kind != "create")
                && removals.get(&instance).is_some_and(|removal| removal.time_ms <= time_ms)
            {
                found.entry(instance).or_default().push(change);
            }
        }
    }
    Ok(found)
}

/// Finds the instances that were down when their announcer died. Only the key with their reason has expired.
fn abandoned(events: &[Event], ends: &BTreeMap<Instance, Vec<Change>>) -> Vec<Event> {
    let latest: BTreeMap<_, _> = events.iter().map(|event| (&event.instance, event.transition)).collect();
    let removed = ends.iter().filter(|(instance, _)| latest.get(instance) == Some(&Transition::Removed));
    let event = |(instance, changes): (&Instance, &Vec<Change>)| {
        let time_ms = changes.iter().rfind(|change| change.kind == "expire")?.time_ms?;
        Some(Event { instance: instance.clone(), transition: Transition::Abandoned, time_ms })
    };
    removed.filter_map(event).collect()
}

/// Reads each reason as it was before its end. A reason is left out if the history has dropped it meanwhile.
async fn last_reasons(
    client: &Client,
    ends: &BTreeMap<Instance, Vec<Change>>,
) -> BTreeMap<Instance, Vec<u8>> {
    let read = async |(instance, changes): (&Instance, &Vec<Change>)| {
        let end = changes.first()?;
        let before = client.range(end.first_key.as_str()).at_revision(end.revision - 1).await.ok()?;
        Some((instance.clone(), before.kvs.first()?.value.to_vec()))
    };
    stream::iter(ends).map(read).buffer_unordered(PARALLEL_READS).filter_map(ready).collect().await
}

/// The revisions that have created or removed keys that pass the filter, oldest first.
async fn changes(
    remote: &mut Remote,
    filter: &str,
    after_ms: u64,
    last: i64,
) -> Result<Vec<Change>, Failure> {
    let filter = format!("{filter}&before={}", last.saturating_add(1));
    let mut position = format!("after=0&afterMs={after_ms}");
    let mut changes = Vec::new();
    loop {
        let page = page(remote, &format!("{filter}&{position}")).await?;
        changes.extend(page.items.into_iter().filter(|change| change.kind != "update"));
        let Some(Next { after, .. }) = page.next else { return Ok(changes) };
        position = format!("after={after}");
    }
}

/// Asks each member at most once.
async fn page(remote: &mut Remote, query: &str) -> Result<Page, Failure> {
    let mut others = remote.members() - 1;
    loop {
        match remote.send(Method::GET, query, Bytes::new(), PATIENCE).await {
            Ok(response) => return Ok(serde_json::from_slice(&remote.body(response).await?)?),
            Err(error) if others == 0 || error.is_final() => return Err(error.into()),
            Err(_) => remote.next_member(),
        }
        others -= 1;
    }
}

async fn events(client: &Client, prefix: &Prefix, changes: &[Change]) -> Result<Vec<Event>, Error> {
    let mut events = Vec::new();
    let (Some(first), Some(last)) = (changes.first(), changes.last()) else { return Ok(events) };
    let mut watch = client.watch(prefix.keys()).after(first.revision - 1).await?;
    while watch.revision() < last.revision {
        let next = timeout(PATIENCE, watch.next()).await.ok().flatten();
        let event = next.ok_or_else(|| Error::Unavailable("the member sends no events".to_owned()))??;
        let Ok(at) = changes.binary_search_by_key(&event.kv.mod_revision, |change| change.revision) else {
            continue;
        };
        let transition = match (event.is_removal(), changes[at].kind == "expire") {
            (true, true) => Transition::Expired,
            (true, false) => Transition::Removed,
            (false, _) if event.kv.version == 1 => Transition::Registered,
            (false, _) => continue,
        };
        // A change from before a swap has no time, and may be older than the period.
        if let (Some(instance), Some(time_ms)) = (prefix.instance(&event.kv.key), changes[at].time_ms) {
            events.push(Event { instance, transition, time_ms });
        }
    }
    Ok(events)
}
