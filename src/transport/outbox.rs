//! The two queues for a peer, and which stream sends them.

use std::task::{Context, Poll, Waker};
use std::time::Instant;

use super::config::TransportConfig;
use super::inbox::Outgoing;
use super::queue::Queue;
use crate::proto::peer::Frame;

/// The metadata that marks the stream of [`Lane::Urgent`].
pub(super) const URGENT_HEADER: &str = "quorate-urgent";

/// One of the two connections to a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Lane {
    /// It is opened first. It also sends the urgent messages while they have no stream.
    Data,
    Urgent,
}

#[derive(Default)]
pub(super) struct Outbox {
    /// By lane.
    queues: [Queue; 2],
    wakers: [Option<Waker>; 2],
    has_urgent_stream: bool,
    /// The number of the current pair of connections. HTTP/2 may still poll an older stream, which then ends.
    connection: u64,
    /// Whether the streams end when their queues are empty.
    ending: bool,
    pub(super) last_probe: Option<Instant>,
}

impl Outbox {
    pub(super) fn bytes(&self) -> usize {
        self.queues.iter().map(Queue::bytes).sum()
    }

    pub(super) fn is_connected(&self) -> bool {
        self.queues[Lane::Data as usize].is_connected()
    }

    /// Returns `true` if lost messages must be reported.
    pub(super) fn push(&mut self, lane: Lane, outgoing: Outgoing, config: &TransportConfig) -> bool {
        let lost = self.queues[lane as usize].push(Instant::now(), outgoing, config);
        let stream = if self.has_urgent_stream { lane } else { Lane::Data };
        if let Some(waker) = self.wakers[stream as usize].take() {
            waker.wake();
        }
        lost
    }

    /// Ends the present streams, and keeps the queues. Returns the number for the next streams.
    pub(super) fn replace_streams(&mut self) -> u64 {
        self.connection += 1;
        self.has_urgent_stream = false;
        self.wake();
        self.connection
    }

    /// The peer has accepted the stream for data. Returns `true` if lost messages must be reported.
    pub(super) fn connect(&mut self, config: &TransportConfig) -> bool {
        self.wake();
        self.queues.each_mut().map(|queue| queue.connect(Instant::now(), config)).contains(&true)
    }

    /// The peer has accepted the stream for urgent messages.
    pub(super) fn connect_urgent(&mut self, connection: u64) {
        self.has_urgent_stream = self.connection == connection;
        self.wake();
    }

    /// Returns whether there was a connection.
    pub(super) fn disconnect(&mut self) -> bool {
        self.replace_streams();
        self.queues.each_mut().map(Queue::disconnect).contains(&true)
    }

    pub(super) fn end(&mut self) {
        self.ending = true;
        self.wake();
    }

    /// Whether this member ends the streams with this number.
    pub(super) fn is_closing(&self, connection: u64) -> bool {
        self.ending || self.connection != connection
    }

    fn wake(&mut self) {
        self.wakers.iter_mut().filter_map(Option::take).for_each(Waker::wake);
    }

    /// Returns the next frame for a stream, or `None` to end it.
    pub(super) fn poll_frame(
        &mut self,
        connection: u64,
        lane: Lane,
        config: &TransportConfig,
        context: &Context<'_>,
    ) -> Poll<Option<Frame>> {
        if self.connection != connection {
            return Poll::Ready(None);
        }
        let sources: &[Lane] = match lane {
            _ if self.has_urgent_stream => &[lane],
            Lane::Data if self.is_connected() => &[Lane::Urgent, Lane::Data],
            _ => &[],
        };
        let frame = sources.iter().find_map(|source| self.queues[*source as usize].next_frame(config));
        if frame.is_some() || self.ending {
            return Poll::Ready(frame);
        }
        self.wakers[lane as usize] = Some(context.waker().clone());
        Poll::Pending
    }
}
