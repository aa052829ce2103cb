//! The targets of `-log-outputs`.

use rustix::fs::{Access, access};
use rustix::io::Errno;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Output<'a> {
    Stderr,
    Stdout,
    File(&'a Path),
}

/// Returns each target once.
pub(super) fn parse(names: &[String]) -> Vec<Output<'_>> {
    let mut outputs = Vec::new();
    for name in names {
        let output = match name.as_str() {
            // systemd connects standard error to the journal.
            "default" | "stderr" | "/dev/stderr" | "systemd/journal" => Output::Stderr,
            "stdout" | "/dev/stdout" => Output::Stdout,
            path => Output::File(Path::new(path.strip_prefix("file://").unwrap_or(path))),
        };
        if !outputs.contains(&output) {
            outputs.push(output);
        }
    }
    if outputs.is_empty() { vec![Output::Stderr] } else { outputs }
}

/// Appends, so that `logrotate` can truncate the file.
pub(super) fn open(path: &Path) -> Result<File, String> {
    OpenOptions::new().append(true).create(true).mode(0o640).open(path).map_err(|error| message(path, &error))
}

/// Fails if [`open`] would fail for one of the files. Creates none of them.
pub(crate) fn check_outputs(names: &[String]) -> Result<(), String> {
    for output in parse(names) {
        let Output::File(path) = output else { continue };
        let result = match access(path, Access::WRITE_OK) {
            Ok(()) if path.is_dir() => Err(Errno::ISDIR),
            Err(Errno::NOENT) => access(path.with_file_name("."), Access::WRITE_OK),
            other => other,
        };
        result.map_err(|error| message(path, &error.into()))?;
    }
    Ok(())
}

fn message(path: &Path, error: &io::Error) -> String {
    format!("cannot write the log to {}: {error}; choose another file in -log-outputs", path.display())
}
