//! Finds and replaces a field in a HEADERS frame, without the tables of HPACK (RFC 7541).

use super::frame::{HEAD_BYTES, PADDED};
use std::ops::Range;

/// A flag of a HEADERS frame (RFC 9113, section 6.2).
const PRIORITY: u8 = 0x20;

/// The Huffman codes (RFC 7541, appendix B): their length in bits, the first code of this length, and the bytes of the
/// consecutive codes. No URL has a byte with a longer one.
const HUFFMAN: [(u32, u64, &[u8]); 20] = [
    (5, 0x0, b"012aceiost"),
    (6, 0x14, b" %-./3456789=A_bdfghlmnpru"),
    (7, 0x5c, b":BCDEFGHIJKLMNOPQRSTUVWYjkqvwxyz"),
    (8, 0xf8, b"&*,;XZ"),
    (10, 0x3f8, b"!\"()?"),
    (11, 0x7fa, b"'+|"),
    (12, 0xffa, b"#>"),
    (13, 0x1ff8, b"\0$@[]~"),
    (14, 0x3ffc, b"^}"),
    (15, 0x7ffc, b"<`{"),
    (19, 0x0007_fff0, b"\\\xc3\xd0"),
    (20, 0x000f_ffe6, b"\x80\x82\x83\xa2\xb8\xc2\xe0\xe2"),
    (21, 0x001f_ffdc, b"\x99\xa1\xa7\xac\xb0\xb1\xb3\xd1\xd8\xd9\xe3\xe5\xe6"),
    (22, 0x003f_ffd2, b"\x81\x84\x85\x86\x88\x92\x9a\x9c\xa0\xa3\xa4\xa9\xaa\xad\xb2\xb5\xb9\xba\xbb\xbd\xbe\xc4\xc6\xe4\xe8\xe9"),
    (23, 0x007f_ffd8, b"\x01\x87\x89\x8a\x8b\x8c\x8d\x8f\x93\x95\x96\x97\x98\x9b\x9d\x9e\xa5\xa6\xa8\xae\xaf\xb4\xb6\xb7\xbc\xbf\xc5\xe7\xef"),
    (24, 0x00ff_ffea, b"\x09\x8e\x90\x91\x94\x9f\xab\xce\xd7\xe1\xec\xed"),
    (25, 0x01ff_ffec, b"\xc7\xcf\xea\xeb"),
    (26, 0x03ff_ffe0, b"\xc0\xc1\xc8\xc9\xca\xcd\xd2\xd5\xda\xdb\xee\xf0\xf2\xf3\xff"),
    (27, 0x07ff_ffde, b"\xcb\xcc\xd3\xd4\xd6\xdd\xde\xdf\xf1\xf4\xf5\xf6\xf7\xf8\xfa\xfb\xfc\xfd\xfe"),
    (28, 0x0fff_ffe2, b"\x02\x03\x04\x05\x06\x07\x08\x0b\x0c\x0e\x0f\x10\x11\x12\x13\x14\x15\x17\x18\x19\x1a\x1b\x1c\x1d\x1e\x1f\x7f\xdc\xf9"),
];

/// A string of a field.
pub(super) struct Text<'a> {
    /// Its position in the frame, including its length.
    pub(super) range: Range<usize>,
    pub(super) is_huffman: bool,
    pub(super) bytes: &'a [u8],
}

impl Text<'_> {
    /// Passes each byte to `visit`. Returns `None` if the Huffman code is invalid, or has a line break.
    pub(super) fn visit(&self, mut visit: impl FnMut(u8)) -> Option<()> {
        if !self.is_huffman {
            self.bytes.iter().copied().for_each(visit);
            return Some(());
        }
        // The last `length` bits of `window` are not decoded yet. Its others are 0.
        let (mut bytes, mut window, mut length) = (self.bytes.iter(), 0_u64, 0);
        loop {
            while length < 32
                && let Some(byte) = bytes.next()
            {
                (window, length) = (window << 8 | u64::from(*byte), length + 8);
            }
            let found = HUFFMAN.iter().find_map(|(bits, first, bytes)| {
                let rest = u32::checked_sub(length, *bits)?;
                Some((*bytes.get((window >> rest).checked_sub(*first)? as usize)?, rest))
            });
            let Some((byte, rest)) = found else {
                return (length < 8 && window == (1 << length) - 1).then_some(());
            };
            visit(byte);
            (window, length) = (window & ((1 << rest) - 1), rest);
        }
    }

    pub(super) fn decode(&self) -> Option<Vec<u8>> {
        let mut text = Vec::with_capacity(2 * self.bytes.len());
        self.visit(|byte| text.push(byte)).map(|()| text)
    }
}

/// Returns a string without Huffman code, with its length.
pub(super) fn encode(text: &[u8]) -> Vec<u8> {
    let mut string = vec![text.len().min(0x7f) as u8];
    if let Some(rest) = text.len().checked_sub(0x7f) {
        _ = prost::encode_length_delimiter(rest, &mut string); // the same variable-length integer
    }
    string.extend_from_slice(text);
    string
}

/// A header field.
pub(super) struct Field<'a> {
    pub(super) range: Range<usize>,
    /// The index of the field or its name in the tables. 0 if it has a `name`.
    pub(super) index: usize,
    pub(super) name: Option<Text<'a>>,
    /// `None` if the value is in the tables too.
    pub(super) value: Option<Text<'a>>,
    /// Whether the field is added to the dynamic table.
    pub(super) is_added: bool,
}

/// The fields of a HEADERS frame. Its methods return `None` at the end.
pub(super) struct Fields<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl<'a> Fields<'a> {
    pub(super) fn of(frame: &'a [u8], flags: u8) -> Option<Self> {
        let mut fields = Self { bytes: frame, at: HEAD_BYTES };
        if flags & PADDED != 0 {
            let padding = usize::from(fields.byte()?);
            fields.bytes = &frame[..frame.len().checked_sub(padding)?];
        }
        if flags & PRIORITY != 0 {
            fields.at += 5;
        }
        Some(fields)
    }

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

    fn text(&mut self) -> Option<Text<'a>> {
        let (start, length) = (self.at, self.integer(0x7f)?);
        let bytes = self.bytes.get(self.at..self.at + length)?;
        self.at += length;
        Some(Text { range: start..self.at, is_huffman: self.bytes[start] >= 0x80, bytes })
    }
}

impl<'a> Iterator for Fields<'a> {
    type Item = Field<'a>;

    fn next(&mut self) -> Option<Field<'a>> {
        // New sizes of the table.
        while matches!(self.bytes.get(self.at)?, 0x20..0x40) {
            self.integer(0x1f)?;
        }
        let start = self.at;
        let (mask, has_value, is_added) = match self.bytes[start] {
            0x80.. => (0x7f, false, false),
            0x40..0x80 => (0x3f, true, true),
            _ => (0x0f, true, false),
        };
        let index = self.integer(mask)?;
        let name = if has_value && index == 0 { Some(self.text()?) } else { None };
        let value = if has_value { Some(self.text()?) } else { None };
        Some(Field { range: start..self.at, index, name, value, is_added })
    }
}

/// Returns a frame with other bytes in the place of `old`.
pub(super) fn replace(frame: &[u8], old: &Range<usize>, new: &[u8]) -> Vec<u8> {
    let length = (frame.len() - HEAD_BYTES - old.len() + new.len()) as u32;
    [&length.to_be_bytes()[1..], &frame[3..old.start], new, &frame[old.end..]].concat()
}

#[cfg(test)]
#[tokio::test]
async fn the_huffman_codes_are_those_of_the_library() {
    use super::frame::{HEADERS, Head};
    use tokio::io::AsyncReadExt as _;
    let text: Vec<u8> = (b' '..=b'~').chain(0x80..=0xff).collect();
    let (socket, mut server) = tokio::io::duplex(1000);
    let (mut client, connection) = h2::client::handshake(socket).await.unwrap();
    let request = hyper::Request::get("http://a/").header("accept", &text[..]).body(()).unwrap();
    let _stream = client.send_request(request, true).unwrap();
    tokio::spawn(connection);
    server.read_exact(&mut [0; 24]).await.unwrap();
    loop {
        let mut frame = vec![0; HEAD_BYTES];
        server.read_exact(&mut frame).await.unwrap();
        let head = Head::of(&frame).unwrap();
        frame.resize(HEAD_BYTES + head.length, 0);
        server.read_exact(&mut frame[HEAD_BYTES..]).await.unwrap();
        if head.kind == HEADERS {
            let value = Fields::of(&frame, head.flags).unwrap().last().unwrap().value.unwrap();
            assert!(value.is_huffman);
            return assert_eq!(value.decode().unwrap(), text);
        }
    }
}
