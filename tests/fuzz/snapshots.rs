//! Fuzzes the reader of etcd's snapshots. The input is a bbolt file, and gets its correct hash.

#![no_main]

use ring::digest::{SHA256, digest};
use std::io::{self, Write as _};

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    let mut content = data.to_vec();
    content.resize(data.len().next_multiple_of(4096), 0);
    content.extend(digest(&SHA256, &content).as_ref());
    let mut file = tempfile::NamedTempFile::new().expect("a temporary file is created");
    file.write_all(&content).expect("the file is written");
    _ = quorate::internals::tools::check::check(file.path(), true, &mut io::sink());
});
