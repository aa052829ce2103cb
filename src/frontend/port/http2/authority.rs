//! Replaces an invalid `:authority` of a request before the library reads it.
//!
//! etcd accepts any, and its Go client 3.5.0 sends `#initially=[URL;URL]`. The crate `h2` resets a
//! stream whose authority is no host, and has no option against that.
//!
//! This needs no table of HPACK (RFC 7541). The field keeps its place in the dynamic table, and only
//! gets shorter. So the server drops no entry before the client does, and all indexes stay valid.
//! Only an empty value grows, by one byte. If that evicts an entry too early, the connection fails
//! with an unknown index, and the client opens another.

use super::frame::{HEAD_BYTES, PADDED};
use hyper::http::uri::Authority;
use std::ops::Range;

/// A flag of a HEADERS frame (RFC 9113, section 6.2).
const PRIORITY: u8 = 0x20;

/// The index of `:authority` in the static table, and the name as a string: plain and in Huffman code.
const NAME_INDEX: usize = 1;
const NAMES: [&[u8]; 2] = [b"\x0a:authority", b"\x88\xb8\x3b\x53\x39\xec\x32\x7d\x7f"];

/// What the library gets instead of an invalid authority, and the same as a string of HPACK.
pub(super) const UNKNOWN: &str = "_";
const REPLACEMENT: &[u8] = b"\x01_";

/// The short Huffman codes (RFC 7541, appendix B): their length in bits, the first code of this length,
/// and the characters of the consecutive codes. No host has a character with a longer one.
const HUFFMAN: [(u32, usize, &[u8]); 8] = [
    (5, 0, b"012aceiost"),
    (6, 0x14, b" %-./3456789=A_bdfghlmnpru"),
    (7, 0x5c, b":BCDEFGHIJKLMNOPQRSTUVWYjkqvwxyz"),
    (8, 0xf8, b"&*,;XZ"),
    (10, 0x3f8, b"!\"()?"),
    (11, 0x7fa, b"'+|"),
    (12, 0xffa, b"#>"),
    (13, 0x1ff8, b"\0$@[]~"),
];

/// Decodes a string in Huffman code. Returns `None` if it has a long code.
fn decode(bytes: &[u8]) -> Option<Vec<u8>> {
    let (mut text, mut code, mut length) = (Vec::new(), 0_usize, 0);
    for bit in bytes.iter().flat_map(|byte| (0..8).rev().map(move |at| (byte >> at) & 1)) {
        (code, length) = (code << 1 | usize::from(bit), length + 1);
        let &(bits, first, characters) = HUFFMAN.iter().find(|(bits, ..)| *bits >= length)?;
        if bits == length
            && let Some(character) = characters.get(code.checked_sub(first)?)
        {
            text.push(*character);
            (code, length) = (0, 0);
        }
    }
    Some(text) // the library checks the padding
}

/// Whether the library accepts a string of HPACK as an authority.
fn is_valid(string: &[u8]) -> bool {
    /// A name of DNS and a port are shorter, in bytes.
    const BYTES_MAX: usize = 300;
    let mut fields = Fields { bytes: string, at: 0 };
    if fields.integer(0x7f).is_none_or(|length| length > BYTES_MAX) {
        return false;
    }
    let (is_huffman, bytes) = (string[0] & 0x80 != 0, &string[fields.at..]);
    let text = if is_huffman { decode(bytes) } else { Some(bytes.to_vec()) };
    text.is_some_and(|text| Authority::try_from(text).is_ok())
}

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
                return (!is_valid(&self.bytes[value.clone()])).then_some((value, REPLACEMENT));
            }
        }
    }
}

/// Returns a HEADERS frame with another authority, if it contains an invalid one.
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

#[cfg(test)]
#[tokio::test]
async fn the_huffman_codes_are_those_of_the_library() {
    use tokio::io::AsyncReadExt as _;
    let characters = HUFFMAN.iter().flat_map(|(.., characters)| *characters);
    let text: Vec<u8> = characters.copied().filter(|character| *character != 0).collect();
    let (socket, mut server) = tokio::io::duplex(1000);
    let (mut client, connection) = h2::client::handshake(socket).await.unwrap();
    let request = hyper::Request::get("http://a/").header("accept", &text[..]).body(()).unwrap();
    let _stream = client.send_request(request, true).unwrap();
    tokio::spawn(connection);
    let mut sent = Vec::new();
    // The value is the end of the last frame, and its length comes before it.
    let bits = HUFFMAN.iter().map(|(bits, _, characters)| *bits as usize * characters.len()).sum::<usize>();
    let length = (bits - 13).div_ceil(8);
    while sent.len() <= length || sent[sent.len() - length - 1] != 0x80 | length as u8 {
        sent.push(server.read_u8().await.unwrap());
    }
    assert_eq!(decode(&sent[sent.len() - length..]).unwrap(), text);
}
