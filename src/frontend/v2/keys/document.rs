//! JSON whose long strings are escaped while it is sent.
//!
//! An escaped value can be six times as long as the value. If every response contained the whole
//! text, a few hundred small requests for a large value would need gigabytes.

use crate::frontend::http::chunks::{Aborted, Chunks};
use crate::frontend::http::compat::json;
use crate::frontend::http::response::Content;
use crate::member::long_work::LARGE_BYTES;
use bytes::{BufMut as _, Bytes, BytesMut};
use std::collections::VecDeque;

/// Number of bytes of a long string that are escaped at once.
const PIECE_BYTES: usize = 16 * 1024;

/// A JSON document, or a part of one.
#[derive(Debug, Default)]
pub(crate) struct Document {
    /// The text without the long strings.
    pub(super) text: BytesMut,
    long: VecDeque<LongString>,
}

#[derive(Debug)]
struct LongString {
    /// Its position in `text`.
    position: usize,
    /// What is not escaped yet.
    rest: Bytes,
}

impl Document {
    pub(super) fn with_capacity(bytes: usize) -> Self {
        Self { text: BytesMut::with_capacity(bytes), long: VecDeque::new() }
    }

    /// Writes a quoted string.
    pub(super) fn string(&mut self, string: &Bytes) {
        if string.len() <= LARGE_BYTES {
            return json::string(&mut self.text, string);
        }
        self.text.put_u8(b'"');
        self.long.push_back(LongString { position: self.text.len(), rest: string.clone() });
        self.text.put_u8(b'"');
    }

    /// Size of the document without the escapes in long strings, in bytes.
    pub(super) fn len(&self) -> usize {
        self.text.len() + self.long.iter().map(|string| string.rest.len()).sum::<usize>()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.text.is_empty() && self.long.is_empty()
    }

    /// Returns the whole text.
    pub(crate) fn into_bytes(mut self) -> Bytes {
        if self.long.is_empty() {
            return self.text.freeze();
        }
        let mut whole = BytesMut::with_capacity(self.len());
        while let Some(chunk) = self.take_chunk() {
            whole.put_slice(&chunk);
        }
        whole.freeze()
    }

    /// Returns the content of a response.
    pub(crate) fn into_content(self) -> Content {
        if self.long.is_empty() { Content::Full(self.text.freeze()) } else { Content::Chunks(Box::new(self)) }
    }

    /// Removes and returns the next part of the text; `None` at the end.
    pub(super) fn take_chunk(&mut self) -> Option<Bytes> {
        let Some(next) = self.long.front_mut() else {
            return (!self.text.is_empty()).then(|| self.text.split().freeze());
        };
        if next.position > 0 {
            let chunk = self.text.split_to(next.position);
            self.long.iter_mut().for_each(|string| string.position -= chunk.len());
            return Some(chunk.freeze());
        }
        let piece = next.rest.split_to(piece_len(&next.rest));
        if next.rest.is_empty() {
            self.long.pop_front();
        }
        let mut chunk = BytesMut::new();
        json::string_content(&mut chunk, &piece);
        Some(chunk.freeze())
    }
}

/// Returns the length of the next piece, which does not end inside a character.
fn piece_len(text: &[u8]) -> usize {
    let Some(next) = text.get(PIECE_BYTES) else { return text.len() };
    let is_continuation = |byte: u8| byte & 0xc0 == 0x80;
    // A character has at most three continuation bytes.
    let start = (PIECE_BYTES - 3..PIECE_BYTES).rfind(|at| !is_continuation(text[*at]));
    if is_continuation(*next) { start.unwrap_or(PIECE_BYTES) } else { PIECE_BYTES }
}

impl Chunks for Document {
    fn next_chunk(&mut self) -> Option<Result<Bytes, Aborted>> {
        self.take_chunk().map(Ok)
    }

    fn held_bytes(&self) -> usize {
        self.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(20))]

        #[test]
        fn long_strings_are_the_same_in_pieces(
            pattern in prop_oneof!["[<a\u{2028}é\u{1f600}]{1,9}".prop_map(String::into_bytes), prop::collection::vec(any::<u8>(), 1..9)],
            length in LARGE_BYTES - 2..LARGE_BYTES + 3 * PIECE_BYTES,
        ) {
            let value: Bytes = pattern.iter().copied().cycle().take(length).collect();
            let mut expected = BytesMut::from("{");
            let mut document = Document::default();
            document.text.put_u8(b'{');
            for separator in *b":}" {
                document.string(&value);
                document.text.put_u8(separator);
                json::string(&mut expected, &value);
                expected.put_u8(separator);
            }
            let chunks: Vec<Bytes> = std::iter::from_fn(|| document.take_chunk()).collect();
            prop_assert!(chunks.concat() == expected);
            let chunk_bytes_max = if length > LARGE_BYTES { 6 * PIECE_BYTES } else { expected.len() };
            prop_assert!(chunks.iter().all(|chunk| chunk.len() <= chunk_bytes_max));
        }
    }
}
