//! The programs of the edition for etcd 3: `etcd`, `etcdctl` and `etcdutl`.
//!
//! Each is a file with the single line `#!/usr/bin/quorate --launch=NAME`. The kernel runs `quorate` with
//! this argument, the path of the file, and the arguments of the caller. So a launcher needs no shell,
//! and keeps the process ID. Unlike a link, it cannot be confused with a `quorate` that somebody has
//! named `etcd`, which must keep its defaults. `deploy/package/package.py` writes the same lines.

use crate::system::named_file::{self, Access, IfExists};
use crate::tools::tool::{Failure, Tool};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::{fs, io};

const FLAG: &str = "--launch=";

/// The kernel ignores the rest of a longer line, in bytes.
const LINE_BYTES_MAX: usize = 255;

/// A program of the edition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Program {
    /// The server.
    Etcd,
    /// The client.
    Etcdctl,
    /// The tool for snapshots.
    Etcdutl,
}

const PROGRAMS: [(&str, Program); 3] =
    [("etcd", Program::Etcd), ("etcdctl", Program::Etcdctl), ("etcdutl", Program::Etcdutl)];

/// Returns the program if a launcher has started this process, and removes the launcher's arguments.
pub(crate) fn take_program(args: &mut Vec<OsString>) -> Option<Program> {
    let [flag, _path, ..] = &args[..] else { return None };
    let name = flag.to_str()?.strip_prefix(FLAG)?;
    let (_, program) = PROGRAMS.into_iter().find(|(known, _)| *known == name)?;
    args.drain(..2);
    Some(program)
}

/// The tool whose name this program has. The image of the edition has whole programs with these names,
/// because scripts copy them to the host.
pub(crate) fn named_tool() -> Option<Program> {
    let path = PathBuf::from(std::env::args_os().next()?);
    let own = path.file_name()?.to_str()?;
    PROGRAMS
        .into_iter()
        .find(|(name, program)| *program != Program::Etcd && own.starts_with(name))
        .map(|(_, program)| program)
}

/// Write the files etcd, etcdctl and etcdutl. They run this binary, at its current path, with the commands and
/// the defaults of etcd 3. They need no shell. Other files with these names are not replaced
#[derive(clap::Parser)]
#[command(name = "quorate launchers")]
pub(super) struct Args {
    /// The output directory
    dir: PathBuf,
}

impl Tool for Args {
    async fn execute(self) -> Result<(), Failure> {
        Ok(write(&self.dir)?)
    }
}

fn write(dir: &Path) -> Result<(), String> {
    let program = std::env::current_exe().map_err(|error| format!("cannot find this program: {error}"))?;
    for (name, _) in PROGRAMS {
        let line = format!("#!{} {FLAG}{name}\n", program.display());
        if line.len() > LINE_BYTES_MAX
            || program.to_str().is_none_or(|path| path.contains(char::is_whitespace))
        {
            return Err(format!("move {} to a short path without spaces", program.display()));
        }
        let path = dir.join(name);
        create(dir, &path, &line).map_err(|error| format!("cannot write {}: {error}", path.display()))?;
    }
    Ok(())
}

fn create(dir: &Path, path: &Path, line: &str) -> io::Result<()> {
    if named_file::open(path, Access::Seek).and_then(io::read_to_string).is_ok_and(|old| old == line) {
        return Ok(());
    }
    fs::create_dir_all(dir)?;
    named_file::write(path, IfExists::Fail, 0o755, line.as_bytes())
}
