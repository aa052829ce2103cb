//! Fuzzes the reader of archives. The input is a chunk, which follows the base of the recorded archive.
//!
//! The frame gets its correct checksum and `end` is removed, so that the input reaches the replay. Then the
//! input replaces the whole segment, and `end`.

#![no_main]

use quorate::internals::transfer::{Point, archive};
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::sync::LazyLock;
use tempfile::TempDir;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

const MAGIC: &[u8] = b"quorate archive 1\n";

/// The recorded run with only its base.
static RUN: LazyLock<(TempDir, PathBuf)> = LazyLock::new(|| {
    let dir = TempDir::new().expect("a directory is created");
    let recorded = concat!(env!("CARGO_MANIFEST_DIR"), "/../recorded/limits/3.tar.gz");
    let mut tar = Command::new("tar");
    tar.args(["--extract", "--gzip", "--wildcards", "--file", recorded, "--directory"]).arg(dir.path());
    assert!(tar.arg("data/archive/*/base-*").status().is_ok_and(|status| status.success()));
    let run = dir.path().join("data/archive/run-000001");
    (dir, run)
});

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    let run = &RUN.1;
    let read = || {
        let archive = run.parent().expect("a run is in an archive");
        _ = archive::check(archive);
        for point in [Point::Revision(3), Point::Time(u64::MAX / 2)] {
            _ = archive::state_at(archive, point);
        }
    };
    let write =
        |name: &str, parts: &[&[u8]]| fs::write(run.join(name), parts.concat()).expect("the file is written");
    _ = fs::remove_file(run.join("end"));
    let (length, checksum) = (data.len() as u32, xxh3_64_with_seed(data, 0));
    write("log-0-0", &[MAGIC, &length.to_le_bytes(), data, &checksum.to_le_bytes()]);
    read();
    let end = [MAGIC, data].concat();
    write("end", &[&end, format!("\n{:016x}\n", xxh3_64(&end)).as_bytes()]);
    write("log-0-0", &[MAGIC, data]);
    read();
});
