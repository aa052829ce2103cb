//! Sends the whole state to a client, as a backup or a snapshot, without delaying other clients.

use super::app::App;
use super::throttle::BackupThrottle;
use super::views::Abort;
use crate::member::View;
use futures_util::{Stream, stream};
use std::io;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::task::{Poll, ready};
use std::time::{Duration, Instant};
use tokio::sync::mpsc;

/// Number of encoded chunks that wait until the client reads them.
const CHUNKS_AHEAD: usize = 2;

/// The slowest client that gets a complete backup, in bytes per second: half a megabit. Slower ones would
/// occupy the slots of others.
const SPEED_MIN: u64 = 64 * 1024;

/// How much longer a backup may take.
const GRACE: Duration = Duration::from_secs(60);

/// Passes a chunk to the client, and pauses from time to time. `None` only pauses. Fails when the
/// download has ended.
pub(crate) type Sender<'a, T> = &'a mut dyn FnMut(Option<T>) -> io::Result<()>;

/// Writes all chunks.
pub(crate) type Encode<T> = Box<dyn FnOnce(Sender<'_, T>) -> io::Result<()> + Send>;

/// The client reads too slowly, or the state that it reads needs too much memory.
#[derive(Debug)]
pub(crate) struct TooSlow;

/// Aborting a download ends its thread, which holds the state.
#[derive(Debug)]
struct Download<T> {
    chunks: mpsc::Receiver<T>,
    is_aborted: bool,
}

impl<T: Send + std::fmt::Debug> Abort for Mutex<Download<T>> {
    fn abort(&self) {
        let mut download = self.lock().unwrap_or_else(PoisonError::into_inner);
        download.is_aborted = true;
        download.chunks.close();
    }
}

/// Encodes the state of `view` on its own thread, which ends with the returned stream.
pub(crate) fn start<T: Send + std::fmt::Debug + 'static>(
    app: &App,
    view: &View,
    encode: Encode<T>,
) -> io::Result<impl Stream<Item = Result<T, TooSlow>> + use<T>> {
    let permit = Arc::clone(&app.backups).try_acquire_owned();
    let permit = permit.map_err(|_| io::Error::other("too many backups at the same time"))?;
    let (sender, chunks) = mpsc::channel(CHUNKS_AHEAD);
    let (member, counters) = (app.member.clone(), Arc::clone(&app.counters));
    // Local reads do not reach the driver, and the requests of other members are not counted here.
    let activity = move || member.last_turn().as_micros() as u64 + counters.received();
    std::thread::Builder::new().name("backup".into()).spawn(move || {
        let _permit = permit;
        let (mut throttle, mut resumed) = (BackupThrottle::default(), Instant::now());
        encode(&mut |chunk| {
            std::thread::sleep(throttle.pause_after(resumed.elapsed(), &activity));
            let has_ended =
                chunk.map_or_else(|| sender.is_closed(), |chunk| sender.blocking_send(chunk).is_err());
            resumed = Instant::now();
            if has_ended { Err(io::ErrorKind::BrokenPipe.into()) } else { Ok(()) }
        })
    })?;
    let download = Arc::new(Mutex::new(Download { chunks, is_aborted: false }));
    let deadline = Instant::now() + GRACE + Duration::from_secs(view.store.memory_bytes() / SPEED_MIN);
    let response: Weak<Mutex<Download<T>>> = Arc::downgrade(&download);
    app.snapshots.add_backup(view, deadline, response, &app.member);
    Ok(stream::poll_fn(move |context| {
        let mut download = download.lock().unwrap_or_else(PoisonError::into_inner);
        let chunk = ready!(download.chunks.poll_recv(context));
        Poll::Ready(if download.is_aborted { Some(Err(TooSlow)) } else { chunk.map(Ok) })
    }))
}
