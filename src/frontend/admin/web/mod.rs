//! The web page that shows the cluster: its files are part of the program.
//!
//! The page is plain JavaScript without a build step. `page/main.js` is its entry point, and
//! `page/README.md` describes its parts. It uses only the HTTP API for clients.
//!
//! Without the feature `web`, there are no files.

mod file;
#[cfg(feature = "web")]
mod files;
pub(crate) mod handler;

use bytes::Bytes;
use file::{File, INDEX};
use flate2::Compression;
use flate2::write::GzEncoder;
use std::collections::BTreeMap;
use std::io::Write as _;
use std::sync::LazyLock;

#[cfg(feature = "web")]
use files::FILES;
#[cfg(not(feature = "web"))]
const FILES: &[File] = &[];

/// SHA-256 of the import map, the only inline script of the page, for its Content-Security-Policy.
pub(crate) const IMPORT_MAP_HASH: &str = "sha256-1RiB/Yx7Rf9JnfkmNmc9ispizysbbq7XTzU2tUcFjv4=";

/// Finds a file by the path of its URL.
pub(crate) fn find(path: &[u8]) -> Option<&'static File> {
    FILES.iter().find(|file| file.path.as_bytes() == path)
}

impl File {
    /// Returns the content, compressed with gzip. The first call compresses all files, which takes
    /// some milliseconds.
    pub(crate) fn compressed(&self) -> Bytes {
        static COMPRESSED: LazyLock<BTreeMap<&str, Bytes>> =
            LazyLock::new(|| FILES.iter().map(|file| (file.path, compress(file.content))).collect());
        COMPRESSED.get(self.path).cloned().unwrap_or_default()
    }
}

fn compress(content: &[u8]) -> Bytes {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
    // Writing to a vector cannot fail.
    _ = encoder.write_all(content);
    encoder.finish().unwrap_or_default().into()
}

#[cfg(test)]
#[cfg(feature = "web")]
mod tests {
    use super::*;
    use base64::Engine as _;
    use std::path::Path;

    /// The limit for everything that a browser loads, without compression.
    const BYTES_MAX: usize = 300_000;

    fn count_files(dir: &Path) -> usize {
        let entries = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
        entries
            .map(|path| if path.is_dir() { count_files(&path) } else { usize::from(!is_document(&path)) })
            .sum()
    }

    fn is_document(path: &Path) -> bool {
        path.to_string_lossy().ends_with("LICENSE")
            || path.extension().is_some_and(|extension| extension == "md")
    }

    #[test]
    fn all_files_are_included() {
        let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/frontend/admin/web/page");
        assert_eq!(FILES.len(), count_files(&dir), "files.rs does not list every file of the page");
        let bytes: usize = FILES.iter().map(|file| file.content.len()).sum();
        assert!(bytes < BYTES_MAX, "the page has {bytes} bytes");
    }

    #[test]
    fn the_policy_allows_the_import_map() {
        let page = std::str::from_utf8(find(b"/").unwrap().content).unwrap();
        let script =
            page.split("<script type=\"importmap\">").nth(1).unwrap().split("</script>").next().unwrap();
        let hash = ring::digest::digest(&ring::digest::SHA256, script.as_bytes());
        let hash = base64::engine::general_purpose::STANDARD.encode(hash);
        assert_eq!(IMPORT_MAP_HASH, format!("sha256-{hash}"));
    }
}
