//! The queue of messages for one peer.
//!
//! Invariants:
//! - Raft messages are sent in order, and so are forwarded requests together with signals.
//! - `bytes` is the size of all queued messages. It is at most `queue_bytes` if the peer is
//!   connected, and `offline_bytes` if not.
//! - Lost messages are reported once per outage and once per overflow: `push`, `connect` or
//!   `disconnect` returns `true`, and the caller tells the [`Inbox`](super::Inbox).

use std::collections::VecDeque;
use std::time::Instant;

use bytes::Bytes;
use prost::Message as _;

use super::config::TransportConfig;
use super::inbox::Outgoing;
use crate::proto::command::Batch;
use crate::proto::peer::{Frame, LeaderStatus, Signal};

/// Upper bound of the encoded tag and length of a message in a frame, in bytes.
const ITEM_OVERHEAD: usize = 8;

#[derive(Debug)]
struct Queued<T> {
    added_at: Instant,
    bytes: usize,
    item: T,
}

/// A message that is not one of Raft.
#[derive(Debug)]
enum Other {
    Forwarded(Batch),
    Signal(Signal),
}

#[derive(Debug, Default)]
pub(super) struct Queue {
    raft: VecDeque<Queued<Bytes>>,
    others: VecDeque<Queued<Other>>,
    leader_status: Option<LeaderStatus>,
    bytes: usize,
    connected: bool,
    loss_reported: bool,
}

impl Queue {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn is_connected(&self) -> bool {
        self.connected
    }

    pub(super) fn is_empty(&self) -> bool {
        self.raft.is_empty() && self.others.is_empty() && self.leader_status.is_none()
    }

    /// Adds messages. Returns `true` if lost messages must be reported.
    #[must_use]
    pub(super) fn push(&mut self, now: Instant, outgoing: Outgoing, config: &TransportConfig) -> bool {
        let Outgoing { mut raft, forwarded, leader_status, signals } = outgoing;
        let mut others = Vec::new();
        // Clients may give up while there is no connection. The core sends the rest again with the next one.
        if self.connected {
            others.extend(forwarded.into_iter().map(|batch| (batch.encoded_len(), Other::Forwarded(batch))));
            others.extend(signals.into_iter().map(|signal| (signal.encoded_len(), Other::Signal(signal))));
        }
        let count = raft.len() + others.len();
        raft.retain(|message| message.len() + ITEM_OVERHEAD <= config.message_bytes);
        others.retain(|(bytes, _)| bytes + ITEM_OVERHEAD <= config.message_bytes);
        let mut lost = raft.len() + others.len() < count;

        let added = raft.iter().map(|message| message.len() + ITEM_OVERHEAD).sum::<usize>()
            + others.iter().map(|(bytes, _)| bytes + ITEM_OVERHEAD).sum::<usize>();
        // Without a connection, the leader status would be out of date before it is sent.
        if self.connected {
            let before = self.leader_status.take();
            self.leader_status = match leader_status {
                Some(leader_status) => Some(leader_status.merge_unsent(before)),
                None => before,
            };
        }
        if self.connected && self.bytes + added > config.queue_bytes {
            // Drop the new messages, because the peer needs the queued ones first.
            lost |= added > 0;
            return lost && self.report_loss();
        }
        for message in raft {
            let bytes = message.len() + ITEM_OVERHEAD;
            self.raft.push_back(Queued { added_at: now, bytes, item: message });
        }
        for (bytes, item) in others {
            self.others.push_back(Queued { added_at: now, bytes: bytes + ITEM_OVERHEAD, item });
        }
        self.bytes += added;
        if !self.connected {
            lost |= self.trim(now, config);
        }
        lost && self.report_loss()
    }

    /// Merges queued messages into the next frame.
    pub(super) fn next_frame(&mut self, config: &TransportConfig) -> Option<Frame> {
        if self.is_empty() {
            return None;
        }
        let mut space = config.frame_bytes;
        // Take at least one message of each kind if possible, so that neither kind starves.
        let raft = take(&mut self.raft, &mut space, &mut self.bytes);
        let mut frame = Frame { raft, leader_status: self.leader_status.take(), ..Frame::default() };
        if fits_one_frame(&frame.raft, self.others.front(), config) {
            for other in take(&mut self.others, &mut space, &mut self.bytes) {
                match other {
                    Other::Forwarded(batch) => frame.forwarded.push(batch),
                    Other::Signal(signal) => frame.signals.push(signal),
                }
            }
        }
        if self.bytes <= config.queue_bytes / 2 {
            self.loss_reported = false;
        }
        Some(frame)
    }

    /// Marks the peer as connected, and drops messages that are out of date. Returns `true` if lost
    /// messages must be reported.
    #[must_use]
    pub(super) fn connect(&mut self, now: Instant, config: &TransportConfig) -> bool {
        let lost = self.trim(now, config) && self.report_loss();
        self.connected = true;
        self.loss_reported = false;
        lost
    }

    /// Marks the peer as disconnected, and drops all queued messages, because messages before them
    /// were lost with the connection. Returns `true` if lost messages must be reported.
    #[must_use]
    pub(super) fn disconnect(&mut self) -> bool {
        if !self.connected {
            return false;
        }
        *self = Self { loss_reported: true, ..Self::default() };
        true
    }

    /// Marks the current loss as reported. Returns `true` if it was not marked before.
    fn report_loss(&mut self) -> bool {
        !std::mem::replace(&mut self.loss_reported, true)
    }

    /// Drops the oldest messages until the limits for a disconnected peer hold. Returns whether it
    /// dropped any.
    fn trim(&mut self, now: Instant, config: &TransportConfig) -> bool {
        let mut lost = false;
        let stale = |added_at: Instant| now.saturating_duration_since(added_at) > config.offline_age;
        while let Some(oldest) = self.raft.front()
            && (self.bytes > config.offline_bytes || stale(oldest.added_at))
        {
            self.bytes -= oldest.bytes;
            self.raft.pop_front();
            lost = true;
        }
        lost
    }
}

/// Removes items from the front while they fit into `space`, but at least one.
fn take<T>(queue: &mut VecDeque<Queued<T>>, space: &mut usize, total: &mut usize) -> Vec<T> {
    let mut taken = Vec::new();
    while let Some(front) = queue.front() {
        if !taken.is_empty() && front.bytes > *space {
            break;
        }
        let Some(front) = queue.pop_front() else { break };
        *space = space.saturating_sub(front.bytes);
        *total -= front.bytes;
        taken.push(front.item);
    }
    taken
}

/// Returns whether the peer accepts a frame with these raft messages and this other one.
fn fits_one_frame(raft: &[Bytes], other: Option<&Queued<Other>>, config: &TransportConfig) -> bool {
    let raft: usize = raft.iter().map(|message| message.len() + ITEM_OVERHEAD).sum();
    let other = other.map_or(0, |other| other.bytes);
    raft == 0 || raft + other <= config.message_bytes
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proptest::prelude::*;

    use super::*;
    use crate::proto::command::Request;

    fn config() -> TransportConfig {
        TransportConfig {
            queue_bytes: 1000,
            offline_bytes: 500,
            frame_bytes: 100,
            message_bytes: 400,
            ..TransportConfig::default()
        }
    }

    fn raft(sizes: &[usize]) -> Outgoing {
        let raft = sizes.iter().map(|&size| Bytes::from(vec![size as u8; size])).collect();
        Outgoing { raft, ..Outgoing::default() }
    }

    fn sizes(frame: &Frame) -> Vec<usize> {
        frame.raft.iter().map(Bytes::len).collect()
    }

    fn connected(now: Instant) -> Queue {
        let mut queue = Queue::default();
        assert!(!queue.connect(now, &config()));
        queue
    }

    #[test]
    fn queued_messages_are_merged_up_to_the_frame_size() {
        let now = Instant::now();
        let mut queue = connected(now);
        for sizes in [&[10, 20][..], &[30], &[40, 300], &[1]] {
            assert!(!queue.push(now, raft(sizes), &config()));
        }
        let frames: Vec<_> = std::iter::from_fn(|| queue.next_frame(&config())).map(|f| sizes(&f)).collect();
        assert_eq!(frames, [vec![10, 20, 30], vec![40], vec![300], vec![1]]);
        assert_eq!(queue.bytes(), 0);
    }

    #[test]
    fn a_leader_status_replaces_the_queued_one_and_needs_a_connection() {
        let now = Instant::now();
        let leader_status = |time_ms| Some(LeaderStatus { time_ms, ..LeaderStatus::default() });
        let mut queue = Queue::default();
        assert!(!queue.push(
            now,
            Outgoing { leader_status: leader_status(1), ..Outgoing::default() },
            &config()
        ));
        assert!(!queue.connect(now, &config()));
        assert!(queue.is_empty());
        for time_ms in [2, 3] {
            assert!(!queue.push(
                now,
                Outgoing { leader_status: leader_status(time_ms), ..raft(&[5]) },
                &config()
            ));
        }
        let frame = queue.next_frame(&config()).unwrap();
        assert_eq!((frame.leader_status, frame.raft.len()), (leader_status(3), 2));
        assert!(queue.is_empty());
    }

    #[test]
    fn merged_leader_statuses_keep_refused_requests() {
        let now = Instant::now();
        let mut queue = connected(now);
        let leader_status = |time_ms, session, refused_requests| LeaderStatus {
            time_ms,
            session,
            refused_requests,
            ..LeaderStatus::default()
        };
        let last = |queue: &mut Queue, statuses: Vec<LeaderStatus>| {
            for leader_status in statuses {
                let outgoing = Outgoing { leader_status: Some(leader_status), ..Outgoing::default() };
                assert!(!queue.push(now, outgoing, &config()));
            }
            queue.next_frame(&config()).unwrap().leader_status.unwrap()
        };
        let sent = last(
            &mut queue,
            vec![leader_status(1, 7, vec![3]), leader_status(2, 7, vec![4, 5]), leader_status(3, 0, vec![])],
        );
        assert_eq!(sent, leader_status(3, 7, vec![4, 5, 3]));
        // After a restart, the peer has another session, and the old requests are dropped.
        let sent = last(&mut queue, vec![leader_status(1, 7, vec![3]), leader_status(2, 8, vec![0])]);
        assert_eq!(sent, leader_status(2, 8, vec![0]));
        let many = || (0..1 << 14).collect::<Vec<_>>();
        let sent = last(&mut queue, vec![leader_status(1, 7, many()), leader_status(2, 7, many())]);
        assert_eq!(sent.refused_requests.len(), 1 << 14);
    }

    #[test]
    fn forwarded_requests_are_not_starved_by_raft_messages() {
        let now = Instant::now();
        let mut queue = connected(now);
        let batch =
            Batch { session: 7, floor: 1, requests: vec![Request { number: 1, body: None }], version: 1 };
        let forwarded = vec![batch.clone(), batch];
        assert!(!queue.push(now, Outgoing { forwarded, ..raft(&[90, 90]) }, &config()));
        let frame = queue.next_frame(&config()).unwrap();
        assert_eq!((frame.raft.len(), frame.forwarded.len()), (1, 1));
    }

    #[test]
    fn an_overflow_is_reported_once_until_the_queue_has_drained() {
        let now = Instant::now();
        let mut queue = connected(now);
        let fill = |queue: &mut Queue| -> Vec<bool> {
            (0..6).map(|_| queue.push(now, raft(&[290]), &config())).collect()
        };
        assert_eq!(fill(&mut queue), [false, false, false, true, false, false]);
        while queue.next_frame(&config()).is_some() {}
        assert_eq!(fill(&mut queue), [false, false, false, true, false, false]);
    }

    #[test]
    fn only_the_message_that_is_too_large_is_dropped() {
        let now = Instant::now();
        let mut queue = connected(now);
        assert!(queue.push(now, raft(&[10, 399, 20]), &config()));
        assert_eq!(sizes(&queue.next_frame(&config()).unwrap()), [10, 20]);
    }

    #[test]
    fn without_a_connection_the_oldest_messages_are_dropped() {
        let now = Instant::now();
        let mut queue = Queue::default();
        let losses: Vec<_> = (1..=4).map(|i| queue.push(now, raft(&[100 + i]), &config())).collect();
        assert_eq!(losses, [false; 4]);
        assert!(queue.push(now, raft(&[105]), &config()), "the first loss is reported");
        assert!(!queue.push(now, raft(&[106]), &config()), "the second loss is not reported");
        assert!(!queue.connect(now, &config()));
        assert_eq!(sizes(&queue.next_frame(&config()).unwrap()), [103]);
    }

    #[test]
    fn old_messages_are_dropped_when_the_peer_connects() {
        let start = Instant::now();
        let mut queue = Queue::default();
        assert!(!queue.push(start, raft(&[1]), &config()));
        assert!(!queue.push(start + Duration::from_millis(900), raft(&[2]), &config()));
        assert!(queue.connect(start + Duration::from_millis(1500), &config()));
        assert_eq!(sizes(&queue.next_frame(&config()).unwrap()), [2]);
    }

    #[test]
    fn a_broken_connection_is_reported_once() {
        let now = Instant::now();
        let mut queue = connected(now);
        assert!(!queue.push(now, raft(&[10]), &config()));
        assert!(queue.disconnect());
        assert!(!queue.disconnect());
        assert!(queue.is_empty());
        assert!(!queue.push(now, raft(&[10; 99]), &config()), "the outage was reported already");
    }

    proptest! {
        #[test]
        fn messages_keep_their_order_and_bytes_are_counted(
            pushes in prop::collection::vec(prop::collection::vec(1_usize..120, 0..5), 0..60),
            drains in prop::collection::vec(0_usize..3, 60),
        ) {
            let now = Instant::now();
            let mut queue = connected(now);
            let (mut accepted, mut received) = (Vec::<usize>::new(), Vec::<usize>::new());
            for (push, drain) in pushes.iter().zip(&drains) {
                let before = queue.bytes();
                let _ = queue.push(now, raft(push), &config());
                if queue.bytes() > before {
                    accepted.extend(push);
                }
                prop_assert!(queue.bytes() <= config().queue_bytes);
                for frame in (0..*drain).filter_map(|_| queue.next_frame(&config())) {
                    prop_assert!(frame.encoded_len() <= config().frame_bytes.max(130));
                    received.extend(sizes(&frame));
                }
            }
            while let Some(frame) = queue.next_frame(&config()) {
                received.extend(sizes(&frame));
            }
            prop_assert_eq!(accepted, received);
            prop_assert_eq!(queue.bytes(), 0);
        }
    }
}
