//! `GET /v2/backup`: all keys, in the format of [`crate::transfer::backup`].

use crate::api::{Backend, Consistency};
use crate::frontend::http::chunks::Aborted;
use crate::frontend::http::response::{self, Content, Response};
use crate::frontend::shared::app::App;
use crate::frontend::shared::snapshots::Abort;
use crate::transfer::backup::{BackupStream, OMITTED_HEADER, Pace};
use bytes::Bytes;
use futures_util::stream;
use hyper::StatusCode;
use std::io;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};
use tokio::sync::{OwnedSemaphorePermit, mpsc};

/// Number of encoded chunks that wait until the client reads them.
const CHUNKS_AHEAD: usize = 2;

/// The slowest client that gets a complete backup, in bytes per second: half a megabit. Slower ones would
/// occupy the places of others.
const SPEED_MIN: u64 = 64 * 1024;

/// How much longer a backup may take.
const GRACE: Duration = Duration::from_secs(60);

/// A backup that is sent. Aborting it ends its thread, which holds the snapshot.
#[derive(Debug)]
struct Download {
    chunks: mpsc::Receiver<Bytes>,
    is_aborted: bool,
}

impl Abort for Mutex<Download> {
    fn abort(&self) {
        let mut download = self.lock().unwrap_or_else(PoisonError::into_inner);
        download.is_aborted = true;
        download.chunks.close();
    }
}

impl Download {
    fn poll_chunk(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Bytes, Aborted>>> {
        let chunk = ready!(self.chunks.poll_recv(context));
        Poll::Ready(if self.is_aborted { Some(Err(Aborted)) } else { chunk.map(Ok) })
    }
}

/// Whether a request is for a backup of the member's own state, which may be old.
pub(crate) fn reads_own_state(query: Option<&str>) -> bool {
    query == Some("quorum=false")
}

/// Sends a backup. It contains all writes that were acknowledged before the request, unless the
/// query is `quorum=false`.
pub(crate) async fn handle<B: Backend>(app: &App<B>, query: Option<&str>) -> Response {
    let consistency = match query.unwrap_or("") {
        "" | "quorum=true" => Consistency::Linearizable,
        "quorum=false" => Consistency::Local,
        _ => {
            return response::plain_error(
                StatusCode::BAD_REQUEST,
                "the only parameter is quorum=true|false\n",
            );
        }
    };
    let Ok(permit) = Arc::clone(&app.backups).try_acquire_owned() else {
        return response::plain_error(StatusCode::SERVICE_UNAVAILABLE, "too many backups at the same time\n");
    };
    let view = match app.backend.refusal() {
        Some(refusal) => Err(refusal),
        None => app.backend.read(consistency).await,
    };
    let view = match view {
        Ok(view) => view,
        Err(error) => return response::plain_error(StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n")),
    };
    if view.summary.migration.as_ref().is_some_and(|migration| !migration.is_finished()) {
        // The TTLs of the copy are not final.
        let text = "this cluster copies the keys of an etcd; back it up after the cut-over\n";
        return response::plain_error(StatusCode::SERVICE_UNAVAILABLE, text);
    }
    let backup = BackupStream::new(&view, &app.backend.status(), app.backend.clock().cluster);
    let chunks = match encode_in_background(backup, permit) {
        Ok(chunks) => chunks,
        Err(error) => return response::plain_error(StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n")),
    };
    let download = Arc::new(Mutex::new(Download { chunks, is_aborted: false }));
    let deadline = Instant::now() + GRACE + Duration::from_secs(view.store.memory_bytes() / SPEED_MIN);
    let response: Weak<Mutex<Download>> = Arc::downgrade(&download);
    app.snapshots.add_backup(&view, deadline, response, &app.backend);
    let next_chunk = move |context: &mut Context<'_>| {
        download.lock().unwrap_or_else(PoisonError::into_inner).poll_chunk(context)
    };
    let mut response =
        response::octets(Content::Stream(reqwest::Body::wrap_stream(stream::poll_fn(next_chunk))));
    let (users, roles) = (view.summary.auth.users.len(), view.summary.auth.roles.len());
    if !view.summary.auth.enabled
        && users + roles > 0
        && let Ok(text) = format!("{users} users and {roles} roles").parse()
    {
        response.headers_mut().insert(OMITTED_HEADER, text);
    }
    response
}

/// Encodes the backup on its own thread, which ends with the response. `permit` counts towards the
/// limit of `App::backups`.
fn encode_in_background(
    mut backup: BackupStream,
    permit: OwnedSemaphorePermit,
) -> io::Result<mpsc::Receiver<Bytes>> {
    let (sender, chunks) = mpsc::channel(CHUNKS_AHEAD);
    let encode = move || {
        let _permit = permit;
        let mut pace = Pace::default();
        while let Some(chunk) = pace.run(|| backup.next_chunk())
            && sender.blocking_send(chunk).is_ok()
        {}
    };
    std::thread::Builder::new().name("backup".into()).spawn(encode)?;
    Ok(chunks)
}
