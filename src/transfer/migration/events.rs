//! Follows the changes of the etcd.
//!
//! A watch of the root does not return the changes of hidden keys, except for those that happened
//! before the watch: these come from etcd's event history. So this module asks for one event after
//! the other, and continues after the index at which the watch was registered:
//!
//! ```text
//! watch from 7, registered at 9:  returns event 8    -> nothing at 7; continue from 9
//!                                 returns event 10   -> nothing up to 9; continue from 11
//!                                 returns event 12   -> nothing up to 9, but 10 and 11 may be hidden:
//!                                                       continue from 10
//! ```
//!
//! Indexes without an event are refreshed TTLs and internal writes of etcd.

use super::continuity::{LastEvent, is_lost};
use super::etcd::{Etcd, EtcdError};
use super::queue::{Change, Sender};
use super::watch::{Answer, CONFIRMED_SILENCE, watch};
use futures_util::StreamExt as _;
use std::time::{Duration, Instant};

/// Number of simultaneous requests while there are events to catch up with. Each returns one event, and etcd
/// forgets an event after 1,000 others.
const REQUESTS_MAX: u64 = 64;

/// etcd sends an event of its history immediately after the head of the response. If nothing
/// follows for this time, there is probably no event.
const SILENCE: Duration = Duration::from_millis(100);

/// Number of events that are skipped if etcd forgets events again and again before they are read. It
/// keeps 1,000, so there is time to read the others.
const EVENTS_SKIPPED: u64 = 300;

/// Pause after a failure.
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// Time between two checks that the etcd still has its data. One also follows each failure.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Sends all changes from the index `next` on, until the receiver is dropped or the etcd has lost its data.
/// `latest` is the last event before that index.
pub(super) async fn follow(etcd: &Etcd, mut next: u64, mut latest: Option<LastEvent>, changes: &Sender) {
    let mut is_interrupted = false;
    while let Err(error) = follow_from(etcd, &mut next, &mut latest, changes).await {
        if !std::mem::replace(&mut is_interrupted, true) {
            tracing::warn!(%error, next, "cannot follow the changes of the etcd; trying again");
        }
        tokio::time::sleep(RETRY_AFTER).await;
    }
}

/// Like [`follow`], but ends if no member answers.
async fn follow_from(
    etcd: &Etcd,
    next: &mut u64,
    latest: &mut Option<LastEvent>,
    changes: &Sender,
) -> Result<(), EtcdError> {
    let mut known = *next;
    let mut silent_at: Option<u64> = None;
    let mut is_alone = false;
    let mut was_cleared = false;
    let mut checked: Option<Instant> = None;
    while !changes.is_closed() {
        if checked.is_none_or(|checked| checked.elapsed() >= CHECK_INTERVAL) {
            if is_lost(etcd, *next - 1, latest.as_ref()).await? {
                changes.send(Change::Lost(*next - 1)).await;
                return Ok(());
            }
            checked = Some(Instant::now());
        }

        let is_confirmation = silent_at.is_some_and(|seen| seen >= *next);
        let last =
            if std::mem::take(&mut is_alone) { *next } else { known.clamp(*next, *next + REQUESTS_MAX - 1) };
        let silence = if is_confirmation { CONFIRMED_SILENCE } else { SILENCE };
        let answers = futures_util::stream::iter(*next..=last).map(|index| watch(etcd, index, silence));
        let mut answers = std::pin::pin!(answers.buffered(REQUESTS_MAX as usize));
        while let Some(answer) = answers.next().await {
            let change = match answer? {
                Answer::Event(registered, event) => {
                    known = known.max(registered);
                    silent_at = None;
                    let index = event.node.modified_index;
                    if index < *next {
                        continue; // the previous watch returned it, too
                    }
                    if index > registered + 1 {
                        *next = (*next).max(registered + 1);
                        break;
                    }
                    *latest = Some(LastEvent::of_etcd(&event));
                    Change::Event(event)
                }
                Answer::Silent(registered) => {
                    known = known.max(registered);
                    match silent_at.replace(registered).filter(|seen| *seen >= *next) {
                        Some(seen) if last == *next => Change::Seen(seen),
                        // Simultaneous responses may have delayed the event.
                        seen => {
                            is_alone = seen.is_some();
                            break;
                        }
                    }
                }
                Answer::Cleared(first) if first <= *next => continue,
                Answer::Cleared(first) => {
                    let skipped = if std::mem::replace(&mut was_cleared, true) { EVENTS_SKIPPED } else { 0 };
                    Change::Restart(first + skipped)
                }
            };
            *next = change.index() + 1;
            let is_event = matches!(change, Change::Event(_));
            if !changes.send(change).await {
                return Ok(());
            }
            if !is_event {
                break;
            }
        }
    }
    Ok(())
}
