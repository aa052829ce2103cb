//! Replaces the `:authority` of each HTTP/2 request before the library reads it.
//!
//! etcd accepts any, and its Go client 3.5.0 sends `#initially=[URL;URL]`. The crate `h2` resets a
//! stream whose authority is no host, and has no option against that. No call needs the value.
//!
//! This needs no HPACK decoder (RFC 7541). The field keeps its place in the dynamic table, and only
//! gets shorter. So the server drops no entry before the client does, and all indexes stay valid.
//! Only an empty value grows, by one byte. If that evicts an entry too early, the connection fails
//! with an unknown index, and the client opens another.

use super::frame::{HEAD_BYTES, PADDED};
use std::ops::Range;

/// A flag of a HEADERS frame (RFC 9113, section 6.2).
const PRIORITY: u8 = 0x20;

/// The index of `:authority` in the static table, and the name as a string: plain and in Huffman code.
const NAME_INDEX: usize = 1;
const NAMES: [&[u8]; 2] = [b"\x0a:authority", b"\x88\xb8\x3b\x53\x39\xec\x32\x7d\x7f"];

/// The string `_`. `cross_site` does not know this host.
const REPLACEMENT: &[u8] = b"\x01_";

/// A position in a block of header fields. Its methods return `None` at the end.
struct Fields<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl Fields<'_> {
    fn byte(&mut self) -> Option<u8> {
        self.at += 1;
        self.bytes.get(self.at - 1).copied()
    }

    /// Reads an integer that begins in these bits of the next byte.
    fn integer(&mut self, mask: u8) -> Option<usize> {
        let mut value = usize::from(self.byte()? & mask);
        if value < usize::from(mask) {
            return Some(value);
        }
        for shift in [0, 7, 14, 21] {
            let byte = self.byte()?;
            value += usize::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(value);
            }
        }
        None
    }

    /// Skips a string, and returns its position, including its length.
    fn string(&mut self) -> Option<Range<usize>> {
        let (start, length) = (self.at, self.integer(0x7f)?);
        self.at += length;
        (self.at <= self.bytes.len()).then_some(start..self.at)
    }

    /// Returns the bytes to replace, and their replacement.
    fn find_authority(&mut self) -> Option<(Range<usize>, &'static [u8])> {
        loop {
            let start = self.at;
            let name_mask = match *self.bytes.get(start)? {
                // A field from a table. The static one has an empty authority.
                0x80.. => {
                    if self.integer(0x7f)? == NAME_INDEX {
                        return Some((start..self.at, b""));
                    }
                    continue;
                }
                // A new size of the table.
                0x20..0x40 => {
                    self.integer(0x1f)?;
                    continue;
                }
                0x40..0x80 => 0x3f,
                0..0x20 => 0x0f,
            };
            let is_authority = match self.integer(name_mask)? {
                0 => {
                    self.string().map(|name| NAMES.iter().any(|known| **known == self.bytes[name.clone()]))?
                }
                index => index == NAME_INDEX,
            };
            let value = self.string()?;
            if is_authority {
                return Some((value, REPLACEMENT));
            }
        }
    }
}

/// Returns a HEADERS frame with another authority, if it contains one.
pub(super) fn replaced(frame: &[u8], flags: u8) -> Option<Vec<u8>> {
    let mut fields = Fields { bytes: frame, at: HEAD_BYTES };
    if flags & PADDED != 0 {
        let padding = usize::from(fields.byte()?);
        fields.bytes = &frame[..frame.len().checked_sub(padding)?];
    }
    if flags & PRIORITY != 0 {
        fields.at += 5;
    }
    let (old, new) = fields.find_authority()?;
    let length = (frame.len() - HEAD_BYTES - old.len() + new.len()) as u32;
    Some([&length.to_be_bytes()[1..], &frame[3..old.start], new, &frame[old.end..]].concat())
}
