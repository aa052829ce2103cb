//! Reads a text file in the encodings that editors use.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

const BYTES_MAX: u64 = 1 << 20;

/// Reads a file of at most 1 MiB in UTF-8, or in UTF-16 with a byte order mark. Bytes of other encodings
/// become U+FFFD, which does no harm in a comment.
pub fn read_text(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    if File::open(path)?.take(BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 > BYTES_MAX {
        return Err(io::Error::other("it is larger than 1 MiB"));
    }
    decode(&bytes)
}

fn decode(bytes: &[u8]) -> io::Result<String> {
    let text = crate::text::decode(bytes);
    // The parser would stop at a zero, and ignore the settings after it.
    if text.contains('\0') {
        return Err(io::Error::other("it contains zero bytes, so save it as text in UTF-8"));
    }
    // Text that is copied from a web page has no-break spaces, and joined files have several byte order marks.
    Ok(text.replace('\u{feff}', "").replace('\u{a0}', " "))
}

#[cfg(test)]
#[test]
fn all_encodings_give_the_same_text() {
    const TEXT: &str = "name: grün\n";
    let utf16 =
        |text: &str, bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<u8>>();
    for text in [TEXT.to_owned(), TEXT.replace(' ', "\u{a0}")] {
        let marked = format!("\u{feff}{text}");
        let saved =
            [utf16(&marked, u16::to_le_bytes), utf16(&marked, u16::to_be_bytes), marked.into(), text.into()];
        for bytes in saved {
            assert_eq!(decode(&bytes).unwrap(), TEXT, "{bytes:?}");
        }
    }
    let unmarked = decode(&utf16(TEXT, u16::to_le_bytes)).unwrap_err();
    assert_eq!(unmarked.to_string(), "it contains zero bytes, so save it as text in UTF-8");
    assert_eq!(decode(b"# gr\xfcn").unwrap(), "# gr\u{fffd}n");
    assert!(decode(b"name: a\n\0debug: true").is_err());
    assert_eq!(read_text(Path::new("/dev/zero")).unwrap_err().to_string(), "it is larger than 1 MiB");
}
