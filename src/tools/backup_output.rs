//! Where `quorate backup` writes: to a file, or to standard output.

use crate::transfer::backup::{BackupError, BackupFile, BackupReader, Contents, summarize};
use flate2::Compression;
use flate2::write::GzEncoder;
use std::io::{self, BufReader, PipeWriter, Stdout, Write as _};
use std::path::Path;
use std::thread::JoinHandle;

/// The name that stands for standard output.
pub(super) const STDOUT: &str = "-";

pub(super) enum Output {
    File(BackupFile),
    /// Nothing can be read back, so a thread verifies a copy of the bytes.
    Stdout {
        gzip: GzEncoder<Stdout>,
        copy: PipeWriter,
        verifier: JoinHandle<Result<Contents, BackupError>>,
    },
}

fn failed(error: io::Error) -> BackupError {
    BackupError::io(Path::new("standard output"), error)
}

impl Output {
    pub(super) fn create(path: &Path) -> Result<Self, BackupError> {
        if path != Path::new(STDOUT) {
            return BackupFile::create(path).map(Self::File);
        }
        let (bytes, copy) = io::pipe().map_err(failed)?;
        let name = Path::new("the backup");
        let verify = move || summarize(name, BackupReader::new(name, Box::new(BufReader::new(bytes)))?);
        let verifier = std::thread::Builder::new().spawn(verify).map_err(failed)?;
        Ok(Self::Stdout { gzip: GzEncoder::new(io::stdout(), Compression::fast()), copy, verifier })
    }

    pub(super) fn write(&mut self, chunk: &[u8]) -> Result<(), BackupError> {
        match self {
            Self::File(file) => file.write(chunk),
            Self::Stdout { gzip, copy, .. } => {
                // This fails if the verifier has found damage, which `finish` reports.
                _ = copy.write_all(chunk);
                gzip.write_all(chunk).map_err(failed)
            }
        }
    }

    /// Fails unless the backup is complete.
    pub(super) fn finish(self) -> Result<Contents, BackupError> {
        match self {
            Self::File(file) => file.finish(),
            Self::Stdout { gzip, copy, verifier } => {
                drop(copy);
                gzip.finish().and_then(|mut out| out.flush()).map_err(failed)?;
                verifier.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
            }
        }
    }
}
