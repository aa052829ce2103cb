//! One direction of a link with a lasting delay and a limited bandwidth. Like TCP, it loses nothing, and
//! keeps the order of each of its two connections.

use quorate_core::replica::Outgoing;

/// An urgent message waits at most this long behind data, in the buffer of a router.
const ROUTER_MICROS: u64 = 100_000;

/// Approximate size of a message without its entries.
const MESSAGE_BYTES: usize = 40;

/// The transport closes a connection that has answered no ping for this long.
const PING_TIMEOUT_MS: u64 = 5_000;

/// What happens to a frame.
pub enum Passage {
    ArrivesAt(u64),
    /// The frame is too large for the link, and blocks its connection until the sender closes it then.
    StallsUntil(u64),
    /// An earlier frame blocks the connection.
    Blocked,
}

#[derive(Default)]
pub struct Path {
    pub delay_ms: u64,
    /// 0 is unlimited.
    pub bytes_per_ms: u64,
    /// Larger frames never arrive, as with a wrong MTU.
    pub frame_bytes_max: Option<usize>,
    /// Until when each connection is blocked.
    blocked_until: [u64; 2],
    /// When the link has sent everything, in microseconds.
    free_at: u64,
    /// When the last packet arrives on the connection for data, and on the urgent one.
    arrivals: [u64; 2],
}

impl Path {
    pub fn send(&mut self, now: u64, frame: &Outgoing, is_urgent: bool) -> Passage {
        let (bytes, blocked_until) = (size(frame), &mut self.blocked_until[usize::from(is_urgent)]);
        if now < *blocked_until {
            return Passage::Blocked;
        }
        if self.frame_bytes_max.is_some_and(|max| bytes > max) {
            *blocked_until = now + PING_TIMEOUT_MS;
            return Passage::StallsUntil(*blocked_until);
        }

        let takes = (bytes as u64 * 1_000).checked_div(self.bytes_per_ms).unwrap_or(0);
        self.free_at = self.free_at.max(now * 1_000) + takes;
        let sent =
            if is_urgent { self.free_at.min(now * 1_000 + ROUTER_MICROS + takes) } else { self.free_at };
        let arrival = &mut self.arrivals[usize::from(is_urgent)];
        *arrival = (sent / 1_000 + self.delay_ms).max(*arrival);
        Passage::ArrivesAt(*arrival)
    }
}

fn size(frame: &Outgoing) -> usize {
    let entries =
        frame.messages.iter().flat_map(|message| message.entries.iter()).map(|entry| entry.data.len());
    let mut bytes = (frame.messages.len() + 1) * MESSAGE_BYTES + entries.sum::<usize>();
    bytes += frame.forwarded.iter().map(prost::Message::encoded_len).sum::<usize>();
    bytes += frame.signals.iter().map(prost::Message::encoded_len).sum::<usize>();
    bytes
}
