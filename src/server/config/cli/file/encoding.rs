//! Reads a text file in the encodings that editors use.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

const BYTES_MAX: u64 = 1 << 20;

/// Reads a file of at most 1 MiB in UTF-8 or UTF-16. Bytes of other encodings become U+FFFD, which
/// does no harm in a comment.
pub fn read_text(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    if File::open(path)?.take(BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 > BYTES_MAX {
        return Err(io::Error::other("it is larger than 1 MiB"));
    }
    decode(&bytes)
}

/// Detects the encoding as YAML does: by the byte order mark, or by the first character.
fn decode(bytes: &[u8]) -> io::Result<String> {
    let utf16 = |unit: fn([u8; 2]) -> u16| {
        String::from_utf16_lossy(&bytes.as_chunks().0.iter().copied().map(unit).collect::<Vec<u16>>())
    };
    let text = match bytes {
        [0xff, 0xfe, ..] | [_, 0, ..] => utf16(u16::from_le_bytes),
        [0xfe, 0xff, ..] | [0, ..] => utf16(u16::from_be_bytes),
        _ => String::from_utf8_lossy(bytes).into_owned(),
    };
    // The parser would stop at a zero, and ignore the settings after it.
    if text.contains('\0') {
        return Err(io::Error::other("it contains zero bytes, so save it as text in UTF-8"));
    }
    // Text that is copied from a web page has no-break spaces, and DOS ends files with Ctrl-Z.
    Ok(text.trim_end_matches('\x1a').replace('\u{feff}', "").replace('\u{a0}', " "))
}

#[cfg(test)]
#[test]
fn all_encodings_give_the_same_text() {
    const TEXT: &str = "name: grün\n";
    for text in [TEXT.to_owned(), format!("\u{feff}{TEXT}"), TEXT.replace(' ', "\u{a0}")] {
        let utf16 = |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<u8>>();
        for bytes in [text.as_bytes().to_vec(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
            assert_eq!(decode(&bytes).unwrap(), TEXT, "{bytes:?}");
        }
    }
    assert_eq!(decode(b"# gr\xfcn").unwrap(), "# gr\u{fffd}n");
    assert!(decode(b"name: a\n\0debug: true").is_err());
    assert_eq!(read_text(Path::new("/dev/zero")).unwrap_err().to_string(), "it is larger than 1 MiB");
}
