//! Writes backup files.

use super::MAGIC;
use super::error::BackupError;
use super::read::{BackupReader, Contents, Records, summarize};
use crate::proto::state::Record;
use crate::proto::state::record::Body;
use crate::storage::Checksum;
use crate::system::named_file::{IfExists, OutputFile, PRIVATE, STDOUT};
use crate::system::supervisor;
use flate2::Compression;
use flate2::write::GzEncoder;
use prost::Message as _;
use std::io::{self, BufReader, BufWriter, PipeWriter, Write as _};
use std::path::{Path, PathBuf};
use std::sync::mpsc;

/// A compressed backup that is being written. It gets its name when it is complete. Until then, an
/// older backup with this name remains.
#[derive(Debug)]
pub(crate) struct BackupFile {
    /// The name in error messages.
    name: PathBuf,
    gzip: GzEncoder<BufWriter<OutputFile>>,
    /// Only for a stream.
    verifier: Option<Verifier>,
}

/// A stream cannot be read back, so a thread verifies a copy of its bytes.
#[derive(Debug)]
struct Verifier {
    copy: PipeWriter,
    result: mpsc::Receiver<Result<Contents, BackupError>>,
}

impl Verifier {
    fn start() -> io::Result<Self> {
        let (bytes, copy) = io::pipe()?;
        let name = Path::new("the backup");
        let verify = move || summarize(name, BackupReader::new(name, Box::new(BufReader::new(bytes)))?);
        let (sender, result) = mpsc::channel();
        supervisor::thread("backup-verifier", move || _ = sender.send(verify()))?;
        Ok(Self { copy, result })
    }

    fn finish(self) -> Result<Contents, BackupError> {
        drop(self.copy);
        self.result.recv().expect("the verifier does not panic")
    }
}

impl BackupFile {
    /// Begins a backup that only its owner can read.
    pub(crate) fn create(path: &Path) -> Result<Self, BackupError> {
        let name = if path.as_os_str() == STDOUT { Path::new("standard output") } else { path };
        let failed = |error| BackupError::io(name, error);
        let file = OutputFile::create(path, IfExists::Replace, PRIVATE).map_err(failed)?;
        let verifier = file.is_stream().then(Verifier::start).transpose().map_err(failed)?;
        let gzip = GzEncoder::new(BufWriter::new(file), Compression::fast());
        Ok(Self { name: name.to_owned(), gzip, verifier })
    }

    /// Whether the backup goes to a pipe or a device, so that no second attempt can replace it.
    #[cfg(feature = "server")]
    pub(crate) fn is_stream(&self) -> bool {
        self.verifier.is_some()
    }

    /// Appends a part of the backup.
    pub(crate) fn write(&mut self, chunk: &[u8]) -> Result<(), BackupError> {
        if let Some(verifier) = &mut self.verifier {
            // This fails if the verifier has found damage, which `finish` reports.
            _ = verifier.copy.write_all(chunk);
        }
        self.gzip.write_all(chunk).map_err(|error| BackupError::io(&self.name, error))
    }

    /// Writes a whole backup and finishes it.
    pub(crate) fn write_all(mut self, records: Records) -> Result<Contents, BackupError> {
        let mut checksum = Checksum::default();
        self.write(MAGIC)?;
        for record in records {
            checksum.add(&self.write_record(&record?)?);
        }
        self.write_record(&Record { body: Some(Body::Tail(checksum.tail())) })?;
        self.finish()
    }

    /// Returns the encoded record.
    fn write_record(&mut self, record: &Record) -> Result<Vec<u8>, BackupError> {
        let bytes = record.encode_to_vec();
        self.write(&(bytes.len() as u32).to_le_bytes())?;
        self.write(&bytes).map(|()| bytes)
    }

    /// Verifies the backup and gives it its name. Returns when it is durable.
    pub(crate) fn finish(self) -> Result<Contents, BackupError> {
        let Self { name, gzip, verifier } = self;
        let failed = |error| BackupError::io(&name, error);
        let file = gzip.finish().and_then(|buffer| Ok(buffer.into_inner()?)).map_err(failed)?;
        let contents = if let Some(verifier) = verifier {
            verifier.finish()?
        } else {
            let written = BufReader::new(file.read_back().map_err(failed)?);
            summarize(&name, BackupReader::new(&name, Box::new(written))?)?
        };
        let file_bytes = file.written();
        file.finish().map_err(failed)?;
        Ok(Contents { file_bytes, ..contents })
    }
}
