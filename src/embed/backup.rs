//! Saves a backup for a program.

use super::client::{Client, Connection};
use super::error::Error;
use crate::member::Consistency;
use crate::system::named_file::STDOUT;
use crate::text::setting::Audience;
use crate::transfer::backup::{BackupError, BackupFile, Contents, Source};
use futures_util::TryStreamExt as _;
use futures_util::future::BoxFuture;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::{Arc, Weak};
use tokio::runtime::Handle;
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;

/// Backups with the same path take turns. Otherwise a cancelled one could finish late, and replace a newer one.
static WRITERS: parking_lot::Mutex<BTreeMap<PathBuf, Weak<Mutex<()>>>> =
    parking_lot::Mutex::new(BTreeMap::new());

/// Returns the lock of a file, however its directory is spelled.
fn writer_of(path: &Path) -> Arc<Mutex<()>> {
    let resolve = || {
        let path = std::path::absolute(path).ok()?;
        Some(path.parent()?.canonicalize().ok()?.join(path.file_name()?))
    };
    let path = resolve().unwrap_or_else(|| path.to_owned());

    let mut writers = WRITERS.lock();
    writers.retain(|_, writer| writer.strong_count() > 0);
    let writer = writers.get(&path).and_then(Weak::upgrade).unwrap_or_default();
    writers.insert(path, Arc::downgrade(&writer));
    writer
}

/// What [`Client::backup_with_summary`] has saved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BackupSummary {
    /// The backup has all writes up to this revision. 0 if the v3 API of the cluster is off.
    pub revision: i64,
    /// The same position as an index of the v2 API.
    pub index: u64,
    /// The size of the compressed file, in bytes.
    pub bytes: u64,
}

impl Client {
    /// Saves all keys of both APIs to a file, for [`Config::restore`](crate::Config::restore()).
    ///
    /// The backup has every write that was confirmed before. An existing file is replaced only when
    /// the new one is complete, verified and durable. A symbolic link is followed, and a pipe or a device
    /// gets the backup as a stream. An etcd has no such backups.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the file cannot be written, and [`Error::Unavailable`] if no member sends
    /// a backup.
    ///
    /// # Cancel safety
    /// If the future is dropped, the path has either its old content or the complete backup.
    pub async fn backup(&self, path: impl Into<PathBuf>) -> Result<(), Error> {
        self.save_on_thread(path.into()).await.map(drop)
    }

    /// Like [`backup`](Self::backup), and returns the revision and the size of the backup.
    ///
    /// # Cancel safety
    /// If the future is dropped, the path has either its old content or the complete backup.
    pub async fn backup_with_summary(&self, path: impl Into<PathBuf>) -> Result<BackupSummary, Error> {
        self.save_on_thread(path.into()).await
    }

    fn save_on_thread(&self, path: PathBuf) -> BoxFuture<'_, Result<BackupSummary, Error>> {
        Box::pin(async move {
            let (client, cancel) = (self.clone(), CancellationToken::new());
            let _cancel = cancel.clone().drop_guard();
            let save = async move { cancel.run_until_cancelled(client.save(&path)).await };
            let thread = tokio::task::spawn_blocking(|| Handle::current().block_on(save));
            thread
                .await
                .map_err(|error| Error::of_task(&error))?
                .expect("only dropping this future cancels it")
        })
    }

    /// Blocks its thread while it writes.
    async fn save(&self, path: &Path) -> Result<BackupSummary, Error> {
        // Only a command line gives this name a special meaning.
        let path = if path.as_os_str() == STDOUT { &Path::new(".").join(path) } else { path };
        let _writer = writer_of(path).lock_owned().await;
        let mut file = BackupFile::create(path).map_err(failed)?;
        match self.connection() {
            Connection::Member(member) => {
                let refused = |error: io::Error| Error::Unavailable(error.to_string());
                let member = member.serving()?;
                let view = member.handle.read(Consistency::Linearizable).await.map_err(io::Error::other);
                let mut chunks = pin!(view.and_then(|view| member.front.backup(&view)).map_err(refused)?);
                while let Some(chunk) = chunks.try_next().await.map_err(refused)? {
                    file.write(&chunk).map_err(failed)?;
                }
            }
            Connection::Http(client) => {
                let mut source = Source::of(client, |warning| tracing::warn!("{warning}"));
                source.audience = Audience::Program;
                source.download(|chunk| file.write(chunk)).await.map_err(failed)?;
            }
        }
        let Contents { head, file_bytes, .. } = file.finish().map_err(failed)?;
        let revision = head.v3.map_or(0, |v3| v3.revision);
        Ok(BackupSummary { revision, index: head.store_index, bytes: file_bytes })
    }
}

fn failed(error: BackupError) -> Error {
    match error {
        error @ BackupError::Io { .. } => Error::Invalid(error.to_string()),
        error => Error::Unavailable(error.to_string()),
    }
}
