//! One direction of a link with a lasting delay and a limited bandwidth. Like TCP, it loses nothing, and
//! keeps the order of each of its two connections.

use quorate::internals::replica::Outgoing;

/// An urgent message waits at most this long behind data, in the buffer of a router.
const ROUTER_MICROS: u64 = 100_000;

/// Approximate size of a message without its entries.
const MESSAGE_BYTES: usize = 40;

#[derive(Default)]
pub struct Path {
    pub delay_ms: u64,
    /// 0 is unlimited.
    pub bytes_per_ms: u64,
    /// When the link has sent everything, in microseconds.
    free_at: u64,
    /// When the last packet arrives on the connection for data, and on the urgent one.
    arrivals: [u64; 2],
}

impl Path {
    /// Returns when a frame arrives.
    pub fn send(&mut self, now: u64, frame: &Outgoing, is_urgent: bool) -> u64 {
        let bytes = size(frame) as u64;
        let takes = (bytes * 1_000).checked_div(self.bytes_per_ms).unwrap_or(0);
        self.free_at = self.free_at.max(now * 1_000) + takes;
        let sent =
            if is_urgent { self.free_at.min(now * 1_000 + ROUTER_MICROS + takes) } else { self.free_at };
        let arrival = &mut self.arrivals[usize::from(is_urgent)];
        *arrival = (sent / 1_000 + self.delay_ms).max(*arrival);
        *arrival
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
